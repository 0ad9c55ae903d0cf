//! The steps of a service action where the service manager only accepts requests, as on Windows:
//! waiting for pending states, and stopping and restarting the dependent services.

use ha_core::model::check::CheckStatus;
use std::io;
use std::time::Duration;
use tokio::time::Instant;

const POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Stopped,
    Running,
    Paused,
    /// On the way to another state.
    Pending,
}

/// A service that an action controls. Every call may block.
pub(crate) trait Controlled {
    fn name(&self) -> &str;
    /// The state and its description.
    fn state(&self) -> io::Result<(State, String)>;
    /// Succeeds if the service is starting or running afterwards.
    fn request_start(&self) -> io::Result<()>;
    /// Returns `false` if the service cannot accept the request because its state has just changed.
    fn request_stop(&self) -> io::Result<bool>;
}

pub(crate) type Failure = (CheckStatus, String);

pub(crate) fn cannot(verb: &str, service: &impl Controlled, error: &io::Error) -> Failure {
    let text = format!("cannot {verb} {}: {error}", service.name());
    (CheckStatus::ProcErr, text)
}

/// The time limit that all steps of one action share.
pub(crate) struct Steps {
    began: Instant,
    within: Duration,
}

impl Steps {
    pub(crate) fn within(within: Duration) -> Steps {
        let began = Instant::now();
        Steps { began, within }
    }

    /// Stops the services in order and starts them in reverse. After a failure, it still starts all
    /// that it has stopped. Returns the first failure.
    pub(crate) fn restart(&self, services: &[impl Controlled]) -> Result<(), Failure> {
        let (mut result, mut stopped) = (Ok(()), 0);
        while result.is_ok() && stopped < services.len() {
            result = self.stop(&services[stopped]);
            stopped += usize::from(result.is_ok());
        }
        for service in services[..stopped].iter().rev() {
            let started = self.start(service);
            result = result.and(started);
        }
        result
    }

    pub(crate) fn start(&self, service: &impl Controlled) -> Result<(), Failure> {
        if self.settle(service)?.0 == State::Stopped {
            let requested = service.request_start();
            requested.map_err(|e| cannot("start", service, &e))?;
        }
        match self.settle(service)? {
            (State::Running, _) => Ok(()),
            (_, state) => {
                let text = format!("{} did not start: it is {state}", service.name());
                Err((CheckStatus::ProcErr, text))
            }
        }
    }

    pub(crate) fn stop(&self, service: &impl Controlled) -> Result<(), Failure> {
        let mut accepted = false;
        loop {
            let (state, description) = self.settle(service)?;
            if state == State::Stopped {
                return Ok(());
            }
            // A service may go on reporting that it runs for a while after it accepted the request.
            if !accepted {
                let requested = service.request_stop();
                accepted = requested.map_err(|e| cannot("stop", service, &e))?;
            }
            self.pause(service, &description)?;
        }
    }

    /// Waits until the service is not in a pending state.
    fn settle(&self, service: &impl Controlled) -> Result<(State, String), Failure> {
        loop {
            match service.state().map_err(|e| cannot("query", service, &e))? {
                (State::Pending, description) => self.pause(service, &description)?,
                settled => return Ok(settled),
            }
        }
    }

    fn pause(&self, service: &impl Controlled, state: &str) -> Result<(), Failure> {
        if self.began.elapsed() < self.within {
            std::thread::sleep(POLL);
            return Ok(());
        }
        let (name, within) = (service.name(), self.within);
        let text = format!("{name} is still {state} after {within:?}");
        Err((CheckStatus::ProcTout, text))
    }
}

#[cfg(test)]
mod tests {
    use super::State::{Paused, Pending, Running, Stopped};
    use super::*;
    use std::cell::RefCell;

    /// Reports its states one after another and then stays in the last.
    struct Fake<'a> {
        name: &'static str,
        states: RefCell<Vec<State>>,
        /// The states after a stop request. Empty: it refuses the request.
        stopping: &'static [State],
        starting: &'static [State],
        requests: &'a RefCell<Vec<String>>,
    }

    impl Controlled for Fake<'_> {
        fn name(&self) -> &str {
            self.name
        }

        fn state(&self) -> io::Result<(State, String)> {
            let mut states = self.states.borrow_mut();
            let state = states[0];
            if states.len() > 1 {
                states.remove(0);
            }
            Ok((state, format!("{state:?}")))
        }

        fn request_start(&self) -> io::Result<()> {
            self.request("start", self.starting)
        }

        fn request_stop(&self) -> io::Result<bool> {
            self.request("stop", self.stopping).map(|()| true)
        }
    }

    impl Fake<'_> {
        fn request(&self, verb: &str, states: &[State]) -> io::Result<()> {
            if states.is_empty() {
                return Err(io::Error::other("refused"));
            }
            assert_ne!(self.states.replace(states.to_vec())[0], Pending);
            let request = format!("{verb} {}", self.name);
            self.requests.borrow_mut().push(request);
            Ok(())
        }
    }

    /// Restarts `main`, on which `web` depends. Returns the requests and the failure.
    fn restart(main: [&'static [State]; 3]) -> (String, Option<String>) {
        let requests = RefCell::default();
        let fake = |name, [now, stopping, starting]: [&'static [State]; 3]| Fake {
            name,
            states: RefCell::new(now.to_vec()),
            stopping,
            starting,
            requests: &requests,
        };
        let web = fake("web", [&[Running], &[Stopped], &[Running]]);
        let hangs = main.iter().any(|states| states.last() == Some(&Pending));
        let within = if hangs { POLL } else { Duration::from_secs(60) };
        let result = Steps::within(within).restart(&[web, fake("main", main)]);
        (requests.take().join(", "), result.err().map(|e| e.1))
    }

    #[test]
    fn a_restart_includes_dependents_and_waits_for_pending_states() {
        let all = "stop web, stop main, start main, start web";
        for now in [&[Running][..], &[Paused], &[Pending, Running]] {
            let main = [now, &[Running, Pending, Stopped], &[Pending, Running]];
            assert_eq!(restart(main), (all.to_owned(), None));
        }
        let (requests, failure) = restart([&[Stopped], &[], &[Running]]);
        assert_eq!(requests, "stop web, start main, start web");
        assert_eq!(failure, None);
    }

    #[test]
    fn a_failed_restart_names_the_service_and_starts_the_dependents_again() {
        let (requests, failure) = restart([&[Running], &[], &[Running]]);
        assert_eq!(requests, "stop web, start web");
        assert_eq!(failure.unwrap(), "cannot stop main: refused");
        let (requests, failure) = restart([&[Running], &[Stopped], &[Pending, Stopped]]);
        assert!(requests.ends_with("start main, start web"), "{requests}");
        assert_eq!(failure.unwrap(), "main did not start: it is Stopped");
        let (_, failure) = restart([&[Running], &[Pending], &[Running]]);
        assert!(failure.unwrap().contains(" is still "));
    }
}
