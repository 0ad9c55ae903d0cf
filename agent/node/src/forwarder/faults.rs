//! Reports what fails the clients of the local servers although the rules are in effect.

use super::{ErrorLog, Forwarder, Installed};
use ha_core::control::direct::DirectFault;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

const INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn run(forwarder: &Forwarder, mut installed: watch::Receiver<Installed>) {
    let Forwarder { kernel, link, .. } = forwarder;
    let mut errors = ErrorLog::default();
    loop {
        let plan = installed.borrow_and_update().derived.plan.clone();
        if plan.backends.iter().all(|backend| backend.local.is_empty()) {
            link.update_report(|report| (report.faults, report.warnings) = Default::default());
            if installed.changed().await.is_err() {
                return;
            }
            continue;
        }
        let message = "failed to check the servers of direct mode";
        if let Some(found) = errors.check(kernel.faults().await, message) {
            let (mut faults, mut warnings) = (BTreeMap::new(), BTreeMap::new());
            for (backend, fault) in found {
                let servers = plan.backend(&backend).into_iter().flat_map(|b| &b.local);
                let (list, text) = match fault {
                    DirectFault::Major(text) => (&mut faults, text),
                    DirectFault::Minor(text) => (&mut warnings, text),
                };
                list.extend(servers.map(|server| (server.id, text.clone())));
            }
            link.update_report(|report| (report.faults, report.warnings) = (faults, warnings));
        }
        forwarder.clock.rest(INTERVAL).await;
    }
}
