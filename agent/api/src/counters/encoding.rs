//! Encodes counters for messages and for the file, which starts with a digest of its content.
//! Unknown counters are ignored, and missing ones are zero.

use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::Timestamp;
use ha_core::routing::counters::{
    CounterResets, CounterScope, Counters, Mean, NodeCounters, WINDOW,
};
use ha_proto::{Message as _, control as pb};
use ha_trust::digest;
use std::collections::BTreeMap;

/// Longest object name, as in the configuration.
const NAME_MAX: usize = 63;
/// Length of the digest, in bytes.
const DIGEST: usize = 32;

/// Decodes a file. Fails if it is truncated or corrupt.
pub(crate) fn decode_file(file: &[u8]) -> Result<pb::NumbersReply, String> {
    let (begins, all) = file
        .split_at_checked(DIGEST)
        .ok_or("the file is truncated")?;
    if digest(all).0 != begins {
        return Err("the file is corrupt".to_owned());
    }
    pb::NumbersReply::decode(all).map_err(|e| e.to_string())
}

pub(crate) fn encode_file(all: &pb::NumbersReply) -> Vec<u8> {
    let all = all.encode_to_vec();
    [&digest(&all).0[..], &all].concat()
}

pub(crate) fn encode_resets(cleared: CounterResets) -> pb::CountersCleared {
    pb::CountersCleared {
        all_ms: cleared.all.0,
        mosts_ms: cleared.peaks.0,
    }
}

pub(crate) fn decode_resets(cleared: Option<pb::CountersCleared>) -> CounterResets {
    let cleared = cleared.unwrap_or_default();
    CounterResets {
        all: Timestamp(cleared.all_ms),
        peaks: Timestamp(cleared.mosts_ms),
    }
}

pub(crate) fn encode_node((node, account): (&NodeId, &NodeCounters)) -> pb::CountersOfNode {
    pb::CountersOfNode {
        node: node.0.as_bytes().to_vec(),
        life_ms: account.life.0,
        objects: account.objects.iter().map(encode_object).collect(),
    }
}

/// Skips entries with a malformed node ID.
pub(crate) fn decode_nodes(nodes: Vec<pb::CountersOfNode>) -> BTreeMap<NodeId, NodeCounters> {
    let known =
        |node: pb::CountersOfNode| Some((NodeId::from_slice(&node.node)?, decode_node(node)));
    nodes.into_iter().filter_map(known).collect()
}

pub(crate) fn encode_object((object, n): (&CounterScope, &Counters)) -> pb::CountersOfObject {
    let mut written = pb::CountersOfObject {
        sums: n.sums.to_vec(),
        mosts: n.peaks.to_vec(),
        means: n.means.iter().flat_map(|m| [m.ms, m.of]).collect(),
        last_ms: n.last.0,
        ..pb::CountersOfObject::default()
    };
    match object {
        CounterScope::Frontend(name) => written.frontend.clone_from(name),
        CounterScope::Backend(name) => written.backend.clone_from(name),
        CounterScope::Server(id) => written.server = id.0,
    }
    written
}

pub(crate) fn decode_node(node: pb::CountersOfNode) -> NodeCounters {
    let fits = |o: &pb::CountersOfObject| o.frontend.len().max(o.backend.len()) <= NAME_MAX;
    let objects = node.objects.into_iter().filter(fits).map(|read| {
        let mut numbers = Counters {
            last: Timestamp(read.last_ms),
            ..Counters::default()
        };
        for (number, read) in numbers.sums.iter_mut().zip(read.sums) {
            *number = read;
        }
        for (number, read) in numbers.peaks.iter_mut().zip(read.mosts) {
            *number = read;
        }
        let (means, _) = read.means.as_chunks();
        for (mean, &[ms, of]) in numbers.means.iter_mut().zip(means) {
            *mean = Mean {
                ms,
                of: of.min(WINDOW),
            };
        }
        let object = match (read.frontend, read.backend) {
            (name, _) if !name.is_empty() => CounterScope::Frontend(name),
            (_, name) if !name.is_empty() => CounterScope::Backend(name),
            _ => CounterScope::Server(ServerId(read.server)),
        };
        (object, numbers)
    });
    NodeCounters {
        life: Timestamp(node.life_ms),
        objects: objects.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::routing::counters::{PeakCounter, SumCounter};

    #[test]
    fn counters_round_trip_and_tolerate_other_versions() {
        let mut numbers = Counters::default();
        numbers.sums[SumCounter::DownMs as usize] = 7;
        numbers.peaks[PeakCounter::TotalMs as usize] = 9;
        numbers.means[3].take(40);
        numbers.last = Timestamp(5);
        let account = NodeCounters {
            life: Timestamp(3),
            objects: BTreeMap::from([
                (CounterScope::Frontend("f".into()), numbers),
                (CounterScope::Backend("f".into()), Counters::default()),
                (CounterScope::Server(ServerId(4)), numbers),
            ]),
        };
        let node = NodeId::from_random(1);
        let mut written = encode_node((&node, &account));
        let read = decode_nodes(vec![written.clone()]);
        assert_eq!(read, BTreeMap::from([(node, account)]));
        for object in &mut written.objects {
            object.sums = vec![11; 1000];
            object.mosts.clear();
            object.means = vec![1];
        }
        let read = &decode_nodes(vec![written])[&node].objects[&CounterScope::Server(ServerId(4))];
        let seen = (
            read.sum(SumCounter::DownMs),
            read.peak(PeakCounter::TotalMs),
            read.mean(ha_core::routing::counters::TimingPhase::Total),
        );
        assert_eq!(seen, (11, 0, 0));
    }

    #[test]
    fn a_corrupt_or_truncated_file_is_rejected() {
        let objects = BTreeMap::from([(CounterScope::Server(ServerId(4)), Counters::default())]);
        let account = NodeCounters {
            life: Timestamp(3),
            objects,
        };
        let all = pb::NumbersReply {
            cleared: Some(encode_resets(CounterResets::default())),
            nodes: vec![encode_node((&NodeId::from_random(1), &account))],
            now_ns: 0,
            wall_ms: 0,
        };
        let written = encode_file(&all);
        assert_eq!(decode_file(&written), Ok(all));
        for at in 0..written.len() {
            let mut damaged = written.clone();
            damaged[at] ^= 0x10;
            assert!(decode_file(&damaged).is_err(), "byte {at}");
            assert!(decode_file(&written[..at]).is_err(), "truncated at {at}");
        }
    }
}
