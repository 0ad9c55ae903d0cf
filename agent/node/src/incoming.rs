//! The entry point for peer requests, independent of the transport.

use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use crate::environment::Call;
use ha_core::base::id::NodeId;
use ha_core::control::controller::Event;
use ha_core::control::failover_report::recorder::ObservationKind;
use ha_core::control::lease::Lease;
use std::io;

/// Handles a request from peer `from`. An error fails only that call.
///
/// # Errors
/// The request is malformed, this node may not give the requested vote, or Raft has stopped.
pub async fn handle_request<R: Runtime>(
    consensus: &Consensus<R>,
    driver: &DriverHandle,
    from: NodeId,
    call: Call,
    body: &[u8],
) -> io::Result<Vec<u8>> {
    let answer = consensus.handle(from, call, body).await?;
    if call == Call::Evidence {
        return consensus.receive_evidence(driver, body).await;
    }
    // A ping renews no grant, so it must not postpone this node's campaign.
    let is_ping = || {
        matches!(
            consensus.versions().decode_from(from, body),
            Ok(Lease { term: 0, .. })
        )
    };
    if call == Call::Lease && consensus.granted_to() == Some(from) && !is_ping() {
        driver.send(Event::LeaseGranted { to: from });
    }
    if call == Call::Release {
        driver.observe(consensus.now(), ObservationKind::Released(from));
        if let Ok(Lease { term, .. }) = consensus.versions().decode_from(from, body) {
            driver.send(Event::Released { by: from, term });
        }
    }
    Ok(answer)
}
