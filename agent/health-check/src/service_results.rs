//! Keeps the last result of each service for the shutdown of Windows, during which the Service
//! Control Manager can refuse queries. A failed check would cut the jobs that are still finishing.

use ha_core::base::sync::lock;
use ha_core::model::check::CheckResult;
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

const ERROR_SHUTDOWN_IN_PROGRESS: i32 = 1115;

/// Holds only services that exist on this machine.
#[derive(Default)]
pub(crate) struct LastResults(Mutex<BTreeMap<String, CheckResult>>);

impl LastResults {
    /// Returns the answer to a query, or the last result if the shutdown has prevented an answer.
    pub(crate) fn update(
        &self,
        name: &str,
        answer: io::Result<CheckResult>,
    ) -> io::Result<CheckResult> {
        match answer {
            Ok(result) => {
                lock(&self.0).insert(name.to_owned(), result.clone());
                Ok(result)
            }
            Err(error) if error.raw_os_error() == Some(ERROR_SHUTDOWN_IN_PROGRESS) => {
                lock(&self.0).get(name).cloned().ok_or(error)
            }
            Err(error) => {
                self.forget(name);
                Err(error)
            }
        }
    }

    /// Discards a result that no longer holds.
    pub(crate) fn forget(&self, name: &str) {
        lock(&self.0).remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::check::CheckStatus;

    #[test]
    fn only_a_shutdown_keeps_the_last_result() {
        let last = LastResults::default();
        assert_eq!(after_error(&last, 1115), None);
        for status in [CheckStatus::ProcErr, CheckStatus::ProcOk] {
            let result = CheckResult::of(status);
            last.update("Spooler", Ok(result.clone())).unwrap();
            assert_eq!(after_error(&last, 1115), Some(result));
        }
        assert_eq!(after_error(&last, 5), None);
        assert_eq!(after_error(&last, 1115), None);
    }

    fn after_error(last: &LastResults, code: i32) -> Option<CheckResult> {
        let error = io::Error::from_raw_os_error(code);
        last.update("Spooler", Err(error)).ok()
    }
}
