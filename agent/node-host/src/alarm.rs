//! The driver's timer. The driver resets it about ten times a second, and it must count time in
//! suspend, so it is not a tokio timer.

use ha_core::base::time::Instant;
use ha_node::environment::Alarm;
use ha_os::clock::Timer;
use std::task::{Context, Poll};

/// Creates an alarm on the current runtime. Returns `None` if no file descriptor is available.
pub fn alarm() -> Option<Box<dyn Alarm>> {
    Some(Box::new(SystemAlarm(Timer::new().ok()?)))
}

struct SystemAlarm(Timer);

impl Alarm for SystemAlarm {
    fn poll_at(&mut self, at: Instant, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll_at(at, cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use ha_os::boot_now;
    use std::future::poll_fn;
    use std::time::Duration;

    #[tokio::test]
    async fn it_fires_at_the_most_recent_deadline() {
        let (mut alarm, ms) = (alarm().unwrap(), Duration::from_millis);
        for (replaced, wanted) in [(60_000, 20), (1, 30), (0, 5), (60_000, 0), (60_000, 1)] {
            let now = boot_now();
            poll_fn(|cx| alarm.poll_at(now + ms(replaced), cx)).now_or_never();
            tokio::select! {
                biased;
                () = tokio::time::sleep(ms(40_000)) => panic!("it did not fire after {wanted} ms"),
                () = poll_fn(|cx| alarm.poll_at(now + ms(wanted), cx)) => {}
            }
            assert!(boot_now() >= now + ms(wanted));
        }
    }
}
