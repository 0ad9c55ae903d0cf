//! The watchdog process, which removes the addresses when the lease ends or the agent dies.
//!
//! The agent writes one [`Order`] per line to the watchdog's standard input, and the watchdog
//! acknowledges each with one byte. Both processes read the same clock.

mod supervisor;

pub use supervisor::Watchdog;

use crate::stack::{Binding, IpStack};
use ha_core::base::time::Instant;
use ha_os::boot_now;
use ha_os::process::{Priority, set_thread_priority};
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The subcommand of `ha-agent` that calls [`run`].
pub const COMMAND: &str = "address-watchdog";
/// A wait does not count time in sleep, so the watchdog reads the clock this often.
const POLL: Duration = Duration::from_millis(100);
/// How often the watchdog tries to remove the addresses of a dead agent.
const FINAL_ATTEMPTS: u32 = 10;

/// The addresses that the agent may have, and the end of its lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Order {
    pub until: Instant,
    pub bindings: BTreeSet<Binding>,
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.until.0)?;
        self.bindings
            .iter()
            .try_for_each(|b| write!(f, " {}%{}", b.address, b.index))?;
        // The mark distinguishes a whole line from one that a dying agent left unfinished.
        f.write_str(";")
    }
}

impl Order {
    fn parse(line: &str) -> Option<Order> {
        let binding = |word: &str| {
            let (address, index) = word.split_once('%')?;
            Some(Binding {
                index: index.parse().ok()?,
                address: address.parse().ok()?,
            })
        };
        let mut words = line.strip_suffix(';')?.split(' ');
        Some(Order {
            until: Instant(words.next()?.parse().ok()?),
            bindings: words.map(binding).collect::<Option<_>>()?,
        })
    }

    /// Tries every address, even after an error.
    fn remove(&self, stack: &dyn IpStack) -> io::Result<()> {
        let results: Vec<_> = self
            .bindings
            .iter()
            .map(|binding| stack.remove(*binding))
            .collect();
        results.into_iter().collect()
    }
}

/// Runs the watchdog until `input` ends, and then removes the addresses.
///
/// # Errors
/// A thread cannot be started, or an address cannot be removed.
pub fn run(
    stack: &dyn IpStack,
    input: impl Read + Send + 'static,
    mut output: impl Write,
) -> io::Result<()> {
    set_thread_priority(Priority::Highest).ok();
    let (sender, orders) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        set_thread_priority(Priority::Highest).ok();
        let mut read = BufReader::new(input)
            .lines()
            .map_while(|line| Order::parse(&line.ok()?));
        read.try_for_each(|order| sender.send(order))
    })?;
    let mut order = Order::default();
    loop {
        let wait = match order.until.saturating_since(boot_now()) {
            _ if order.bindings.is_empty() => Duration::MAX,
            Duration::ZERO => {
                // The removal is repeated, because a slow agent may still be adding an address.
                order.remove(stack).ok();
                POLL
            }
            left => left.min(POLL),
        };
        match orders.recv_timeout(wait) {
            Ok(next) => {
                order = next;
                output.write_all(b"\n").and_then(|()| output.flush()).ok();
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    for _ in 1..FINAL_ATTEMPTS {
        if order.remove(stack).is_ok() {
            return Ok(());
        }
        std::thread::sleep(POLL);
    }
    order.remove(stack)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::Detection;
    use crate::testing::{FakeStack, VIP};

    #[test]
    fn the_address_goes_when_the_lease_ends_or_the_agent_dies() {
        let stack = FakeStack::default();
        let add = || stack.add(VIP, 24, 1, Detection::Optimistic).unwrap();
        std::thread::scope(|scope| {
            let ((input, mut orders), (mut replies, output)) =
                (io::pipe().unwrap(), io::pipe().unwrap());
            scope.spawn(|| run(&stack, input, output).unwrap());
            // The second reply shows that the watchdog has acted on the first order.
            let mut send_twice = |until| {
                let order = Order {
                    until,
                    bindings: [VIP].into(),
                };
                writeln!(orders, "{order}\n{order}").unwrap();
                replies.read_exact(&mut [0; 2]).unwrap();
            };
            let later = boot_now() + Duration::from_secs(3600);
            add();
            send_twice(later);
            assert!(stack.has_vip());
            send_twice(boot_now());
            assert!(!stack.has_vip());
            send_twice(later);
            add();
            write!(orders, "{}", later.0).unwrap();
        });
        assert!(!stack.has_vip());
    }
}
