//! Exempts the packets for a standby's own sockets from ufw's check for a local address.
//!
//! Before it applies the administrator's rules, ufw drops new IPv4 connections to any address that
//! has no local route. The virtual IP has none on a standby, which may still have connections.
//! One rule exempts the marked packets from that test. It opens no port.

use std::io;

use crate::linux::netlink::message::{Message, Messages, attributes, text};
use crate::linux::netlink::{NLM_F_REQUEST, Netlink};
use crate::linux::nftables::elements::{self, NFPROTO_IPV4};
use crate::linux::nftables::nft::RULE_CHAIN;
use crate::linux::nftables::rule::{
    self, DELRULE, Expression, GETRULE, Meta, RULE_HANDLE, RULE_TABLE, RULE_USERDATA, Verdict,
};

const HEAD: [u8; 4] = [NFPROTO_IPV4, 0, 0, 0];
const TABLE: &str = "filter";
const CHAIN: &str = "ufw-not-local";

/// Adds the rule if it `is_needed` and ufw is active, and otherwise removes it. Its comment is
/// `purpose`, which also identifies it.
pub(crate) fn apply(
    netfilter: &mut Netlink,
    mark: u32,
    purpose: &str,
    is_needed: bool,
) -> io::Result<()> {
    let name_chain = |out: &mut Messages| {
        out.put_str(RULE_TABLE, TABLE);
        out.put_str(RULE_CHAIN, CHAIN);
    };
    let comment = rule::comment(purpose);
    let read = |message: Message<'_>| {
        let payload = message.payload.get(4..)?;
        let get = |wanted| attributes(payload).find_map(|(k, v)| (k == wanted).then_some(v));
        let is_ours = get(RULE_USERDATA) == Some(&comment[..]);
        let found = (is_ours, get(RULE_HANDLE)?.to_vec());
        (text(get(RULE_CHAIN)?) == CHAIN).then_some(found)
    };
    let rules = netfilter.dump(GETRULE, &HEAD, name_chain, read)?;
    let (ours, theirs): (Vec<_>, Vec<_>) = rules.into_iter().partition(|(is_ours, _)| *is_ours);
    // ufw empties the chain before it deletes it, and could not delete one that has a rule.
    match (is_needed && !theirs.is_empty(), ours.is_empty()) {
        (true, true) => elements::batch(netfilter, |out, next| {
            let expressions = [
                Expression::Load(Meta::Mark),
                Expression::Equals(&mark.to_ne_bytes()),
                Expression::Then(Verdict::Return),
            ];
            let chain = (NFPROTO_IPV4, TABLE, CHAIN);
            rule::insert(out, next(), chain, &expressions, purpose);
        }),
        (false, false) => elements::batch(netfilter, |out, next| {
            for (_, handle) in &ours {
                out.begin(DELRULE, NLM_F_REQUEST, next(), &HEAD);
                name_chain(out);
                out.put(RULE_HANDLE, handle);
                out.end();
            }
        }),
        _ => Ok(()),
    }
}
