//! Waits for many sockets in one thread, with epoll.

use std::os::fd::RawFd;

pub struct Poll(RawFd);

impl Default for Poll {
    fn default() -> Poll {
        Poll::new()
    }
}

impl Poll {
    pub fn new() -> Poll {
        // SAFETY: no preconditions.
        Poll(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) })
    }

    pub fn add(&self, fd: RawFd, read: bool, write: bool) {
        self.control(libc::EPOLL_CTL_ADD, fd, read, write);
    }

    pub fn change(&self, fd: RawFd, read: bool, write: bool) {
        self.control(libc::EPOLL_CTL_MOD, fd, read, write);
    }

    pub fn wait(&self, millis: i32) -> Vec<RawFd> {
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; 128];
        // SAFETY: the list and its length belong together.
        let count =
            unsafe { libc::epoll_wait(self.0, events.as_mut_ptr(), events.len() as i32, millis) };
        events[..count.max(0) as usize]
            .iter()
            .map(|event| event.u64 as RawFd)
            .collect()
    }

    fn control(&self, operation: i32, fd: RawFd, read: bool, write: bool) {
        let wanted = if read { libc::EPOLLIN } else { 0 } | if write { libc::EPOLLOUT } else { 0 };
        let mut event = libc::epoll_event {
            events: wanted as u32,
            u64: fd as u64,
        };
        // SAFETY: the event outlives the call; a wrong descriptor is an error, not undefined.
        unsafe { libc::epoll_ctl(self.0, operation, fd, &raw mut event) };
    }
}

impl Drop for Poll {
    fn drop(&mut self) {
        // SAFETY: this value owns the descriptor.
        unsafe { libc::close(self.0) };
    }
}
