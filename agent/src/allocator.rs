//! The global allocator: mimalloc, with large zeroed blocks that take memory only once written.
//!
//! mimalloc clears a whole block if any part of it was used before. That makes the Raft log's page
//! tables resident, which have 6 MiB and are almost empty.

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};

/// The kernel clears blocks from this size. Smaller ones are not worth a system call.
const LARGE: usize = 2 << 20;

pub struct Allocator;

// SAFETY: mimalloc manages every block, and each call has the caller's guarantees.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see above. mimalloc's memory is private and anonymous.
        unsafe {
            if layout.size() < LARGE {
                return MiMalloc.alloc_zeroed(layout);
            }
            let block = MiMalloc.alloc(layout);
            if !block.is_null() {
                clear(block, layout.size());
            }
            block
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: see above.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: see above.
        unsafe { MiMalloc.dealloc(block, layout) }
    }
}

/// Zeroes a block by returning its inner pages to the kernel.
///
/// # Safety
/// The caller owns the block, which is private anonymous memory of at least [`LARGE`] bytes.
#[cold]
unsafe fn clear(block: *mut u8, size: usize) {
    // SAFETY: the head has less than two pages, so all three ranges are within the block.
    unsafe {
        let page = libc::sysconf(libc::_SC_PAGESIZE) as usize;
        // Starting at an odd page makes the call fail on explicit huge pages, where it could
        // otherwise succeed and skip the end of the range.
        let head = (block.addr().next_multiple_of(page) | page) - block.addr();
        let inner = (size - head) / page * page;
        if libc::madvise(block.add(head).cast(), inner, libc::MADV_DONTNEED) == 0 {
            block.write_bytes(0, head);
            block.add(head + inner).write_bytes(0, size - head - inner);
        } else {
            block.write_bytes(0, size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_the_block_is_cleared() {
        for (start, more) in [(0, 0), (1, 0), (4080, 1), (4096, 4095), (8176, 4096)] {
            let (mut memory, block) = (vec![1u8; LARGE + 20_000], start..start + LARGE + more);
            let mut expected = memory.clone();
            expected[block.clone()].fill(0);
            // SAFETY: the block is within the vector.
            unsafe { clear(memory.as_mut_ptr().add(start), block.len()) };
            assert!(memory == expected, "{block:?}");
        }
    }

    #[test]
    fn a_large_zeroed_block_is_not_resident_even_if_its_memory_was_used() {
        ha_os::process::disable_huge_pages();
        let layout = Layout::from_size_align(2 * LARGE, 1 << 16).unwrap();
        let mut pages = vec![0u8; layout.size() / 4096];
        // SAFETY: each block is used only until it is freed, and `pages` has a byte for each page.
        unsafe {
            let used = Allocator.alloc(layout);
            used.write_bytes(1, layout.size());
            Allocator.dealloc(used, layout);
            let block = Allocator.alloc_zeroed(layout);
            assert_eq!(
                libc::mincore(block.cast(), layout.size(), pages.as_mut_ptr()),
                0
            );
            Allocator.dealloc(block, layout);
        }
        let resident = pages.iter().filter(|page| *page & 1 == 1).count();
        assert!(resident <= 3, "{resident} pages");
    }
}
