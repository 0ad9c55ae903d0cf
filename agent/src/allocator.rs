//! The global allocator: mimalloc for small blocks, and a kernel mapping for each large one.
//!
//! mimalloc keeps freed memory for reuse, but the kernel takes a mapping back at once. That matters
//! after a burst of large Raft entries. A mapping is also zeroed on demand, so sled's nearly empty
//! page tables are not resident.

use libc::{MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, MREMAP_MAYMOVE, PROT_READ, PROT_WRITE};
use mimalloc::MiMalloc;
use mimalloc::sys::{mi_option_arena_purge_immediate_size, mi_option_set};
use std::alloc::{GlobalAlloc, Layout};
use std::ptr::null_mut;

/// The largest of mimalloc's medium size classes. It also fits a proxy worker's buffer.
const SMALL_MAX: usize = 80 << 10;
/// Every mapping has at least this alignment.
const PAGE_MIN: usize = 4096;
/// The size of mimalloc's smallest pages, which hold the blocks of up to 10 KiB.
const SMALL_PAGE_KIB: libc::c_long = 64;

pub struct Allocator;

/// Makes mimalloc return its larger pages to the kernel as soon as they are empty. With its default
/// delay, it reuses them while they are resident, and a few live blocks then keep a whole page in
/// memory. Small pages keep the delay, because each batch of HTTP requests empties and refills some.
pub fn release_empty_pages() {
    // mimalloc purges a range at once if it has at least this size.
    // SAFETY: the call only stores a number, and does so atomically.
    unsafe { mi_option_set(mi_option_arena_purge_immediate_size, SMALL_PAGE_KIB + 1) };
}

const fn is_mapped(layout: Layout) -> bool {
    layout.size() > SMALL_MAX && layout.align() <= PAGE_MIN
}

#[cold]
fn map(size: usize) -> *mut u8 {
    let (access, flags) = (PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS);
    // SAFETY: the kernel chooses an unused range.
    null_if_failed(unsafe { libc::mmap(null_mut(), size, access, flags, -1, 0) })
}

fn null_if_failed(mapping: *mut libc::c_void) -> *mut u8 {
    if mapping == MAP_FAILED {
        null_mut()
    } else {
        mapping.cast()
    }
}

// SAFETY: a block's layout decides who manages it, and callers always pass its current layout.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout) {
            return map(layout.size());
        }
        // SAFETY: see above.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout) {
            return map(layout.size());
        }
        // SAFETY: see above.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, block: *mut u8, old: Layout, size: usize) -> *mut u8 {
        // SAFETY: see above. The caller guarantees that `size` is valid for this alignment.
        unsafe {
            let new = Layout::from_size_align_unchecked(size, old.align());
            match (is_mapped(old), is_mapped(new)) {
                (false, false) => MiMalloc.realloc(block, old, size),
                (true, true) => {
                    null_if_failed(libc::mremap(block.cast(), old.size(), size, MREMAP_MAYMOVE))
                }
                _ => {
                    let moved = self.alloc(new);
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, size.min(old.size()));
                        self.dealloc(block, old);
                    }
                    moved
                }
            }
        }
    }

    // Inlining the size check into every destructor would enlarge the executable.
    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: see above.
        unsafe {
            if is_mapped(layout) {
                libc::munmap(block.cast(), layout.size());
            } else {
                MiMalloc.dealloc(block, layout);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_keeps_its_contents_when_it_is_resized() {
        let sizes = [1, SMALL_MAX, SMALL_MAX + 1, 3 * SMALL_MAX];
        let contents = Vec::from_iter((0..3 * SMALL_MAX).map(|i| (i % 251) as u8));
        for (from, to) in sizes.iter().flat_map(|from| sizes.map(|to| (*from, to))) {
            let mut block = contents[..from].to_vec();
            block.truncate(to);
            block.reserve_exact(to - block.len());
            block.shrink_to(to);
            assert!(block == contents[..from.min(to)], "{from} to {to}");
        }
    }

    fn page_faults_of_this_thread() -> libc::c_long {
        // SAFETY: zeros are a valid `rusage`, and the call writes only to it.
        unsafe {
            let mut usage: libc::rusage = std::mem::zeroed();
            assert_eq!(libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage), 0);
            usage.ru_minflt
        }
    }

    #[test]
    fn batches_of_small_blocks_reuse_their_memory() {
        const BATCHES: libc::c_long = 1000;
        ha_os::process::disable_huge_pages();
        release_empty_pages();
        let before = page_faults_of_this_thread();
        for _ in 0..BATCHES {
            // Together, these blocks touch 64 of the kernel's pages.
            drop(std::hint::black_box(vec![vec![1u8; 1024]; 256]));
        }
        let faults = page_faults_of_this_thread() - before;
        assert!(faults < 4 * BATCHES, "{faults} page faults");
    }

    #[test]
    fn a_large_block_is_not_resident_after_it_was_freed() {
        ha_os::process::disable_huge_pages();
        for size in [SMALL_MAX + PAGE_MIN, 4 << 20] {
            drop(std::hint::black_box(vec![1u8; size]));
            let (mut block, mut pages) = (vec![0u8; size], vec![0u8; size / PAGE_MIN]);
            // SAFETY: `pages` has a byte for each page.
            let result =
                unsafe { libc::mincore(block.as_mut_ptr().cast(), size, pages.as_mut_ptr()) };
            let resident = pages.iter().filter(|page| *page & 1 == 1).count();
            assert_eq!((result, resident), (0, 0), "{size} bytes");
        }
    }
}
