//! Turns the measurements of native mode into verdicts and remedies. Does no I/O.

use super::local::{
    EXPIRED_AFTER, Flaw, Lasted, RENEW_FOR, ROUNDS, Removal, WATCHDOG_DELAY_MAX, is_slow,
};
use super::moves::Move;
use super::spare::{Fault, LIFETIME, WAIT_MAX};
use crate::transfer::PEER;
use crate::verdicts::CHOOSE_ANOTHER;
use ha_core::control::controller::ControllerSettings;
use ha_core::model::Timing;
use ha_setup::preflight::CheckOutcome;
use ha_vip_native::{EXPIRY_DELAY_MAX, FAILOVER_TIMEOUT_MIN};
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::time::Duration;

/// Detection that ends sooner cannot have waited for a reply.
const DETECTION_MIN: Duration = Duration::from_millis(300);
const OPTIMISTIC_MAX: Duration = Duration::from_secs(1);
/// Covers duplicate address detection, after which Windows announces the address.
const FOLLOW_MAX: Duration = Duration::from_secs(5);
const EARLY_MAX: Duration = Duration::from_millis(600);
/// How much later a lifetime may end for each further second of the failover timeout.
const ALLOWANCE_PER_SECOND: Duration =
    Duration::from_secs(1).saturating_sub(ControllerSettings::lease_of(Duration::from_secs(1)));

const OTHER_MODE: &str =
    "use packet mode or Linux owners instead, and report the fault with this output";
const OVERLAP: &str = "two nodes can answer for the virtual IP if the agent and its watchdog are both killed or suspended";
const LESS_LOAD: &str =
    "reduce the load or reserve processors in the hypervisor, then repeat the test";
const ALLOW_WATCHDOG: &str =
    "allow `ha-agent address-watchdog` in the security software, then repeat the test";
const ENABLE_DETECTION: &str = "check that `Get-NetIPInterface | Format-Table InterfaceAlias, DadTransmits` shows no 0 for the adapter";
const ALLOW_ARP: &str = "allow gratuitous ARP on the neighbour, and exempt the address from ARP inspection on the switches";

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

/// A failure for which this mode has no remedy.
fn unfit(found: impl Into<String>, consequence: &str) -> CheckOutcome {
    CheckOutcome::failed(found, format!("{consequence}; {OTHER_MODE}"))
}

pub(super) fn remedy(fault: &Fault) -> String {
    match fault {
        Fault::Interrupted => "start it again on both machines",
        Fault::InUse(_) | Fault::Local => CHOOSE_ANOTHER,
        Fault::Call(_, error) if error.kind() == ErrorKind::PermissionDenied => "repeat the test in an elevated PowerShell",
        Fault::Obstacle(_) => "correct that, then repeat the test",
        Fault::Call(..) | Fault::NeverUsable => return format!("check the adapter's link and repeat the test; if it fails again, {OTHER_MODE}"),
        Fault::Vanished | Fault::Remains => return format!("check that the address is not a cluster's virtual IP; otherwise {OTHER_MODE}"),
        Fault::Paused => LESS_LOAD,
        Fault::NoWatchdog => ALLOW_WATCHDOG,
        Fault::NoAnswer(_) => return format!("run both commands with the same --address, and allow UDP port {} between the machines", PEER.port),
        Fault::PeerFailed(_) => "read the error on that machine, then repeat the test",
        Fault::Port(..) => "stop the other selftest or the program that has the port",
    }
    .to_owned()
}

pub(super) fn fault(fault: &Fault) -> CheckOutcome {
    CheckOutcome::failed(fault.to_string(), remedy(fault))
}

pub(super) fn detection(took: Duration) -> CheckOutcome {
    let found = format!(
        "the address was usable after {} with duplicate address detection",
        seconds(took)
    );
    match took < DETECTION_MIN {
        true => CheckOutcome::warning(
            found,
            format!(
                "detection seems to be off, so an address conflict would go unnoticed; {ENABLE_DETECTION}"
            ),
        ),
        false => CheckOutcome::ok(found),
    }
}

pub(super) fn takeover(took: Duration) -> CheckOutcome {
    let found = format!(
        "the address was usable after {} with optimistic detection",
        seconds(took)
    );
    match took > OPTIMISTIC_MAX {
        true => CheckOutcome::warning(
            found,
            "each failover and each planned move takes that much longer; packet mode has no such delay",
        ),
        false => CheckOutcome::ok(found),
    }
}

pub(super) fn renewal(flaw: Option<Flaw>) -> CheckOutcome {
    const DROPS: &str = "clients would keep losing their connections";
    match flaw {
        None => CheckOutcome::ok(format!(
            "SkipAsSource, the lifetime and a local connection survived {} s of renewals",
            RENEW_FOR.as_secs()
        )),
        Some(Flaw::Lifetime(None)) => unfit(
            "Windows keeps no lifetime for the address",
            "the address would outlive an agent that is killed together with its watchdog",
        ),
        Some(Flaw::Lifetime(Some(left))) => unfit(
            format!(
                "Windows changed the lifetime of {} s to {left} s",
                LIFETIME.as_secs()
            ),
            OVERLAP,
        ),
        Some(Flaw::UsedAsSource) => unfit(
            "the address lost SkipAsSource",
            "Windows could register the virtual IP in DNS and use it for outgoing connections",
        ),
        Some(Flaw::Tentative) => unfit(
            "Windows restarted duplicate address detection during the renewals",
            DROPS,
        ),
        Some(Flaw::Connection(error)) => unfit(
            format!("a connection failed during the renewals ({error})"),
            DROPS,
        ),
    }
}

pub(super) fn expiry(rounds: &[Lasted], stays_if_abandoned: bool) -> CheckOutcome {
    let (lifetime, limit) = (LIFETIME.as_secs(), seconds(EXPIRY_DELAY_MAX));
    let worst = rounds.iter().max_by_key(|round| round.at_least);
    if let Some(round) = worst.filter(|round| round.is_late()) {
        let late = seconds(round.at_least - LIFETIME);
        return match round.at_most {
            Some(lasted) => CheckOutcome::failed(
                format!("a lifetime of {lifetime} s ended {late} late, and the limit is {limit}"),
                late_remedy(lasted - EXPIRED_AFTER),
            ),
            None => unfit(
                format!("the address was still usable {late} after the end of its lifetime"),
                OVERLAP,
            ),
        };
    }
    if stays_if_abandoned {
        return unfit(
            format!(
                "while nothing read the address table, a lifetime ended more than {limit} late"
            ),
            OVERLAP,
        );
    }
    let punctual: Vec<_> = rounds.iter().filter_map(Lasted::punctual).collect();
    if punctual.len() < ROUNDS {
        return CheckOutcome::skipped(&format!(
            "not measured, because this machine paused the test too often; {LESS_LOAD}"
        ));
    }
    let early = LIFETIME - punctual.iter().copied().fold(LIFETIME, Duration::min);
    let seen = rounds
        .iter()
        .map(|round| round.punctual().unwrap_or(round.at_least));
    let late = seen.fold(LIFETIME, Duration::max) - LIFETIME;
    let found = format!(
        "in {} rounds, a lifetime of {lifetime} s ended up to {} late (limit {limit}) and up to {} early",
        rounds.len(),
        seconds(late),
        seconds(early)
    );
    match rounds.len() - punctual.len() {
        0 if early > EARLY_MAX => CheckOutcome::warning(
            found,
            "an early end causes no overlap, but a delayed renewal can drop the virtual IP and its connections; raise failover_timeout by 2 s",
        ),
        0 => CheckOutcome::ok(found),
        missed => CheckOutcome::warning(
            found,
            format!(
                "the test missed the end in {missed} of the rounds, which may have exceeded the limit; {LESS_LOAD}"
            ),
        ),
    }
}

fn late_remedy(excess: Duration) -> String {
    let more = excess
        .as_millis()
        .div_ceil(ALLOWANCE_PER_SECOND.as_millis());
    let timeout = FAILOVER_TIMEOUT_MIN + Duration::from_secs(more as u64);
    let effect = format!("for about {}, {OVERLAP}", seconds(excess));
    match timeout <= Timing::FAILOVER_TIMEOUT_MAX {
        true => format!(
            "{effect}; this delay needs a failover_timeout of at least {} s, which the test cannot confirm, because it assumes the minimum; or {OTHER_MODE}",
            timeout.as_secs()
        ),
        false => format!("{effect}; {OTHER_MODE}"),
    }
}

pub(super) fn watchdog((delays, repeats): (Removal, usize)) -> CheckOutcome {
    const MEANING: &str = "only the lifetime prevents two owners if the agent hangs or dies";
    let [Some(lease), Some(pipe)] = delays else {
        let event = if delays[0].is_none() {
            "the lease ended"
        } else {
            "the agent's pipe closed"
        };
        return CheckOutcome::failed(
            format!("the watchdog did not remove the address when {event}"),
            format!("{MEANING}; {ALLOW_WATCHDOG}"),
        );
    };
    let found = format!(
        "the watchdog removed the address {} after the lease ended, and {} after the agent's pipe closed (limit {})",
        seconds(lease),
        seconds(pipe),
        seconds(WATCHDOG_DELAY_MAX)
    );
    match repeats {
        _ if is_slow(&delays) => CheckOutcome::failed(found, format!("{MEANING}; {LESS_LOAD}")),
        0 => CheckOutcome::ok(found),
        _ => CheckOutcome::warning(
            format!(
                "{found}, but was late in {repeats} of {} rounds",
                repeats + 1
            ),
            format!("at such times, {MEANING}; {LESS_LOAD}"),
        ),
    }
}

pub(super) fn fence(replies: [bool; 2]) -> CheckOutcome {
    let after = format!(
        "{} after the end of the lifetime",
        seconds(EXPIRY_DELAY_MAX)
    );
    match replies {
        [true, false] => CheckOutcome::ok(format!(
            "the peer's ARP requests were answered at first, but not {after}"
        )),
        [_, true] => CheckOutcome::failed(
            format!("the peer still got an ARP reply {after}"),
            format!("{OVERLAP}; disable ARP suppression if a switch has replied, or {OTHER_MODE}"),
        ),
        [false, false] => CheckOutcome::failed(
            "the peer got no ARP reply while this machine had the address",
            "clients would not reach the virtual IP; put both machines in one VLAN, and exempt the address from ARP inspection on the switches",
        ),
    }
}

pub(super) fn moved(result: Move) -> CheckOutcome {
    let remedy = format!(
        "after a failover, clients stay cut off until the neighbour's ARP entry changes; {ALLOW_ARP}"
    );
    followed(
        result,
        "the agent's announcements",
        remedy,
        CheckOutcome::failed,
    )
}

pub(super) fn announce(result: Move) -> CheckOutcome {
    let remedy = format!(
        "after a failover, a client in this subnet that the new owner does not know can stay cut off until its ARP entry expires; {ALLOW_ARP}"
    );
    followed(
        result,
        "only Windows' gratuitous ARP",
        remedy,
        CheckOutcome::warning,
    )
}

fn followed(
    result: Move,
    means: &str,
    remedy: String,
    if_stayed: fn(String, String) -> CheckOutcome,
) -> CheckOutcome {
    const NAME_ONE: &str = "pass a third machine in this subnet that answers pings to --neighbour";
    match result {
        Move::NoNeighbour => CheckOutcome::skipped(&format!(
            "not run, because no gateway can observe the move: {NAME_ONE}"
        )),
        Move::Unprepared(host) => CheckOutcome::skipped(&format!(
            "not run, because {host} ignores pings or did not follow the address to the peer: {NAME_ONE}"
        )),
        Move::Stayed(host) => if_stayed(
            format!(
                "{host} had not followed the address after {} s, with {means}",
                WAIT_MAX.as_secs()
            ),
            remedy,
        ),
        Move::Followed(host, took) => {
            let found = format!(
                "{host} followed the address after {}, with {means}",
                seconds(took)
            );
            match took > FOLLOW_MAX {
                true => CheckOutcome::warning(found, remedy),
                false => CheckOutcome::ok(found),
            }
        }
    }
}

pub(super) fn duplicate(times: [Option<Duration>; 2]) -> CheckOutcome {
    match times {
        [Some(noticed), Some(recovered)] => CheckOutcome::ok(format!(
            "Windows noticed the conflict after {}, and the address was usable {} after the peer released it",
            seconds(noticed),
            seconds(recovered)
        )),
        [None, _] => CheckOutcome::failed(
            "Windows did not notice that the peer had the address",
            format!("a new owner would answer beside an old one that is late; {ENABLE_DETECTION}"),
        ),
        [Some(_), None] => CheckOutcome::failed(
            format!(
                "the address was still unusable {} s after the peer released it",
                WAIT_MAX.as_secs()
            ),
            "the virtual IP could stay down after a failover; disable proxy ARP, ARP suppression and IP device tracking for this subnet on the switches",
        ),
    }
}

pub(super) fn removal(spare: Ipv4Addr) -> String {
    format!(
        "this machine may still answer for the address; run `Remove-NetIPAddress -IPAddress {spare}`"
    )
}

pub(super) fn cleanup(spare: Ipv4Addr, released: Result<(), Fault>) -> CheckOutcome {
    match released {
        Ok(()) => CheckOutcome::ok(format!("{spare} is no longer on this machine")),
        Err(fault) => CheckOutcome::failed(fault.to_string(), removal(spare)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdicts::tests::is;
    use ha_setup::preflight::Verdict::{self, Failed, Skipped, Warning};

    const HOST: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 254);

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn the_worst_round_decides_the_expiry() {
        for (at_least, at_most, verdict, part) in [
            (2980, Some(3000), Verdict::Ok, "1.00 s late"),
            (3480, Some(3500), Failed, "for about 0.50 s, two nodes"),
            (3480, Some(3500), Failed, "at least 7 s"),
            (4480, Some(4500), Failed, "suspended; use packet mode"),
            (15_000, None, Failed, "still usable 13.00 s"),
            (1480, Some(1500), Verdict::Ok, "0.50 s early"),
            (980, Some(1000), Warning, "failover_timeout"),
            // A pause of the test proves neither a late nor a punctual end.
            (2900, Some(4000), Skipped, "paused"),
        ] {
            let mut rounds = [Lasted {
                at_least: ms(1990),
                at_most: Some(ms(2010)),
            }; ROUNDS];
            rounds[2] = Lasted {
                at_least: ms(at_least),
                at_most: at_most.map(ms),
            };
            is(expiry(&rounds, false), verdict, part);
            is(expiry(&rounds, true), Failed, "two nodes");
            if verdict == Skipped {
                let repeated = [&rounds[..], &rounds[..1]].concat();
                is(expiry(&repeated, false), Warning, "0.90 s late");
            }
        }
        is(expiry(&[], false), Skipped, "not measured");
    }

    #[test]
    fn a_broken_fence_fails_with_its_consequence() {
        let (soon, late) = (Some(ms(20)), Some(ms(900)));
        is(watchdog(([soon, soon], 0)), Verdict::Ok, "0.02 s");
        is(watchdog(([soon, soon], 1)), Warning, "1 of 2 rounds");
        is(watchdog(([late, soon], 4)), Failed, "only the lifetime");
        is(watchdog(([soon, late], 4)), Failed, "only the lifetime");
        is(watchdog(([None, soon], 0)), Failed, "the lease ended");
        is(watchdog(([soon, None], 0)), Failed, "pipe closed");
        is(fence([true, false]), Verdict::Ok, "but not");
        is(fence([true, true]), Failed, "two nodes");
        is(renewal(Some(Flaw::Lifetime(None))), Failed, "outlive");
        is(renewal(Some(Flaw::Lifetime(Some(60)))), Failed, "two nodes");
        is(renewal(Some(Flaw::UsedAsSource)), Failed, "DNS");
        is(renewal(Some(Flaw::Tentative)), Failed, "connections");
        is(duplicate([soon, None]), Failed, "stay down");
        is(
            cleanup(HOST, Err(Fault::Remains)),
            Failed,
            "Remove-NetIPAddress",
        );
    }

    #[test]
    fn an_unobserved_check_does_not_pass() {
        is(fence([false, false]), Failed, "VLAN");
        is(duplicate([None, Some(ms(0))]), Failed, "did not notice");
        is(moved(Move::NoNeighbour), Skipped, "--neighbour");
        is(moved(Move::Unprepared(HOST)), Skipped, "ignores pings");
        is(detection(ms(5)), Warning, "DadTransmits");
        is(
            fault(&Fault::Call(
                "add the address",
                ErrorKind::PermissionDenied.into(),
            )),
            Failed,
            "elevated",
        );
    }

    #[test]
    fn a_slow_move_warns_and_a_missed_one_fails() {
        is(takeover(ms(30)), Verdict::Ok, "0.03 s");
        is(takeover(ms(3000)), Warning, "longer");
        is(moved(Move::Followed(HOST, ms(3100))), Verdict::Ok, "3.10 s");
        is(moved(Move::Followed(HOST, ms(9000))), Warning, "cut off");
        is(moved(Move::Stayed(HOST)), Failed, "gratuitous ARP");
        is(announce(Move::Stayed(HOST)), Warning, "does not know");
    }
}
