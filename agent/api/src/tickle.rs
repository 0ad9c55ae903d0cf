//! Carries the VIP owner's list of client connections to the standbys, for tickle ACKs.
//!
//! The messages use connections of their own, and are encoded and handled on the control threads.

mod encoding;

use crate::context::Context;
use crate::error::RequestError;
use crate::member_client::Members;
use ha_core::base::sync::lock;
use ha_core::control::tickle::{BATCH_MAX, Orphans, Standby, Update, UpdateReply};
use ha_core::model::Member;
use ha_proto::control as pb;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
const SEND_WITHIN: Duration = Duration::from_secs(2);

/// Both ends of the exchange. The node declines all updates until [`Tickles::enable`].
pub struct Tickles {
    cx: Arc<Context>,
    members: Members,
    is_enabled: AtomicBool,
    standby: Mutex<Standby>,
    sent: AtomicU64,
    /// The connections that the last owner had listed as idle, when this node last gained the VIP.
    idle_orphans: AtomicU32,
}

impl Tickles {
    pub(crate) fn new(cx: Arc<Context>) -> Tickles {
        Tickles {
            members: Members::new(cx.clone()),
            cx,
            is_enabled: AtomicBool::new(false),
            standby: Mutex::default(),
            sent: AtomicU64::new(0),
            idle_orphans: AtomicU32::new(0),
        }
    }

    /// Accepts updates, because this node can send tickle ACKs.
    pub fn enable(&self) {
        self.is_enabled.store(true, Relaxed);
    }

    /// The connections that this node would tickle if it gained the VIP.
    pub fn standby(&self) -> MutexGuard<'_, Standby> {
        lock(&self.standby)
    }

    /// Removes and returns those connections, because this node has gained the VIP.
    pub fn take_orphans(&self) -> Orphans {
        let orphans = self.standby().take(self.cx.env.clock.now());
        self.idle_orphans.store(orphans.idle.len() as u32, Relaxed);
        orphans
    }

    pub(crate) fn idle_orphans(&self) -> u32 {
        self.idle_orphans.load(Relaxed)
    }

    /// Adds to the number of tickle ACKs in the statistics.
    pub fn count_sent(&self, count: usize) {
        self.sent.fetch_add(count as u64, Relaxed);
    }

    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Relaxed)
    }

    /// Sends an update to a member. `None`: no valid reply arrived.
    pub async fn send(&self, to: &Member, update: &Update) -> Option<UpdateReply> {
        let request = encoding::encode_update(update);
        match self
            .members
            .call(to.id, "ShareConnections", request, SEND_WITHIN)
            .await
        {
            Ok(reply) => encoding::decode_reply(&reply),
            Err(error) => {
                tracing::debug!(member = %to.name, ?error, "client connections not shared");
                None
            }
        }
    }

    pub(crate) async fn share_connections(
        &self,
        request: pb::ShareConnectionsRequest,
    ) -> Result<pb::ShareConnectionsReply, RequestError> {
        let update = encoding::decode_update(&request).ok_or_else(|| {
            RequestError::invalid_argument(format!(
                "the list of client connections is malformed or has more than {BATCH_MAX} entries"
            ))
        })?;
        let reply = match self.is_enabled.load(Relaxed) {
            true => self.standby().apply(self.cx.env.clock.now(), update),
            false => UpdateReply::Declined,
        };
        Ok(encoding::encode_reply(&reply))
    }
}
