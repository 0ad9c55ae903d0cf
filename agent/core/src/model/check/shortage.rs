//! Decides whether this machine has run out of what a new connection needs.

/// The surplus of failed tests that begins a shortage, and of passed tests that ends it.
const CONFIRMED_AT: u8 = 3;

/// Why a machine cannot open a connection. The text is the node's obstacle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Shortage {
    /// Windows has one error for both.
    #[error(
        "its machine has no source port or socket buffer left: find the program that holds the sockets, and restart it"
    )]
    PortsOrBuffers,
    #[error(
        "its agent has no file descriptors left: raise the limit on open files, or lower `maxconn`"
    )]
    Descriptors,
}

/// Smooths the results of a periodic test, because an exhausted machine frees a port now and then.
#[derive(Debug, Default)]
pub struct ShortageWatch {
    level: u8,
    confirmed: Option<Shortage>,
}

impl ShortageWatch {
    pub fn record(&mut self, found: Option<Shortage>) {
        self.level = match found {
            Some(_) => (self.level + 1).min(CONFIRMED_AT),
            None => self.level.saturating_sub(1),
        };
        if matches!(self.level, 0 | CONFIRMED_AT) {
            self.confirmed = found;
        }
    }

    pub const fn confirmed(&self) -> Option<Shortage> {
        self.confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_results_neither_begin_nor_end_a_shortage() {
        let mut watch = ShortageWatch::default();
        let states = "x.x.xxx.xx...".chars().map(|test| {
            watch.record((test == 'x').then_some(Shortage::Descriptors));
            watch.confirmed().map_or('.', |_| 'x')
        });
        assert_eq!(String::from_iter(states), "......xxxxxx.");
    }
}
