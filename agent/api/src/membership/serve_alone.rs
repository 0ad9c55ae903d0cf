//! `ha-cli serve-alone`: lets the last server take the VIP although the gateway has failed too.

use super::Membership;
use crate::error::RequestError;
use ha_core::control::controller::Event;
use ha_core::control::survivor::SegmentFault;
use ha_proto::control as pb;

impl Membership {
    pub(crate) async fn serve_alone(
        &self,
        r: pb::ServeAloneRequest,
    ) -> Result<pb::MemberReply, RequestError> {
        let cx = &*self.cx;
        let name = &cx.member.name;
        let now = cx.env.clock.now();
        match cx.driver.ask(move |c| c.segment_fault(now)).await.flatten() {
            Some(SegmentFault::NoGateway) => {}
            Some(fault) => {
                return Err(RequestError::failed_precondition(format!(
                    "{name} cannot serve without quorum: {fault}"
                )));
            }
            None => {
                return Err(RequestError::failed_precondition(format!(
                    "{name} is not waiting for the gateway: see `ha-cli status`"
                )));
            }
        }
        cx.driver.send(Event::ForgetGateway);
        tracing::warn!(
            by = r.by,
            "this node may serve without quorum although the gateway does not answer"
        );
        Ok(pb::MemberReply {
            message: format!(
                "{name} no longer waits for the gateway, and takes the VIP unless another node answers for it"
            ),
        })
    }
}
