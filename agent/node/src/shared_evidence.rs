//! Sends the VIP owner's [`SharedEvidence`] to the other servers, away from the lease's path.

use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use crate::environment::{Boxed, Call, CallTarget};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ha_core::base::id::NodeId;
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::control::carry_over::{LIST_WAIT, PERMIT, list_interval};
use ha_core::control::controller::{Event, SharedEvidence};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// The first version in which the nodes share evidence.
const VERSION: RecordVersion = RecordVersion(7);

/// The end of one call.
struct Delivery {
    to: NodeId,
    /// The message's tenure, if it had nothing against any server.
    empty_in: Option<u64>,
    /// The evidence of an earlier owner, which may be empty. `None` if the call has failed.
    reply: Option<SharedEvidence>,
}

impl<R: Runtime> Consensus<R> {
    /// Runs until the process exits. Each message is complete, so a lost one needs no repair.
    pub(crate) async fn run_shared_evidence(self, driver: DriverHandle) {
        // The servers that know that nothing fails, with the tenure and the time of that message.
        let mut informed = BTreeMap::new();
        let mut busy = BTreeSet::new();
        let mut calls = FuturesUnordered::new();
        loop {
            if let Some(evidence) = self.own_evidence(&driver).await {
                for node in self.other_servers() {
                    // Another owner's message may have replaced it, so it is repeated, but seldom.
                    let is_known = evidence.servers.is_empty()
                        && informed.get(&node).is_some_and(|&(tenure, at)| {
                            tenure == evidence.tenure && self.now() < at + PERMIT
                        });
                    if !is_known
                        && !busy.contains(&node)
                        && let Some(call) = self.send_evidence(node, &evidence)
                    {
                        informed.remove(&node);
                        busy.insert(node);
                        calls.push(call);
                    }
                }
            }
            let mut due = self.env.clock.rest(list_interval(0));
            loop {
                let delivery = tokio::select! {
                    biased;
                    Some(delivery) = calls.next() => delivery,
                    () = &mut due => break,
                };
                busy.remove(&delivery.to);
                let Some(earlier) = delivery.reply else {
                    continue;
                };
                if let Some(tenure) = delivery.empty_in {
                    informed.insert(delivery.to, (tenure, self.now()));
                }
                if !earlier.servers.is_empty() {
                    driver.send(Event::SharedEvidence(Arc::new(earlier)));
                }
            }
        }
    }

    /// `None` unless this node answers for the VIP. A standby does not wake the lease thread.
    async fn own_evidence(&self, driver: &DriverHandle) -> Option<SharedEvidence> {
        let (machine, _) = self.machine()?;
        if !machine.owns_vip() || self.versions().writes() < VERSION {
            return None;
        }
        let now = self.now();
        driver.ask(move |c| c.shared_evidence(now)).await?
    }

    fn send_evidence(&self, node: NodeId, evidence: &SharedEvidence) -> Option<Boxed<Delivery>> {
        let body = ha_format::encode(VERSION, evidence).ok()?;
        let to = CallTarget {
            node,
            at: self.address_of(node)?,
        };
        let call = self.env.peers.call(to, Call::Evidence, body, LIST_WAIT);
        let empty_in = evidence.servers.is_empty().then_some(evidence.tenure);
        Some(Box::pin(async move {
            let reply = call.await.ok().and_then(|body| decode(&body).ok());
            Delivery {
                to: node,
                empty_in,
                reply,
            }
        }))
    }

    /// Handles [`Call::Evidence`].
    pub(crate) async fn receive_evidence(
        &self,
        driver: &DriverHandle,
        body: &[u8],
    ) -> io::Result<Vec<u8>> {
        let evidence = decode(body)?;
        let now = self.now();
        let tenure = evidence.tenure;
        let earlier = driver.ask(move |c| c.earlier_evidence(now, tenure)).await;
        driver.send(Event::SharedEvidence(Arc::new(evidence)));
        let earlier = earlier.flatten().unwrap_or_default();
        Ok(ha_format::encode(VERSION, &earlier)?)
    }
}

fn decode(body: &[u8]) -> io::Result<SharedEvidence> {
    let evidence: SharedEvidence = ha_format::decode(CURRENT, body)?;
    if evidence.facts() > SharedEvidence::FACTS_MAX {
        let why = "the message has more evidence than a VIP owner sends";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(evidence)
}
