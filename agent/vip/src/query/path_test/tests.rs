//! Tests across simulated switches.

use super::*;
use crate::query::Tables;
use crate::{Nic, Vip};
use ha_core::control::survivor::{QueryTopic, SegmentQuery};
use std::cell::{Cell, RefCell};

const ME: Mac = [2; 6];
const OWNER: Mac = [4; 6];
const GATEWAY: Mac = [6; 6];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quirk {
    Cache,
    NoFlooding,
    NoRelay,
    DoubleRequests,
    DoubleReplies,
    ProxyArp,
    SecondAdapter,
    OldOwner,
    Drill,
}

#[derive(Default)]
struct Lan {
    quirks: Vec<Quirk>,
    now: Cell<Duration>,
    inbox: RefCell<VecDeque<Vec<u8>>>,
    owner: RefCell<PathResponder>,
    arp_frames: Cell<usize>,
}

impl Lan {
    fn has(&self, quirk: Quirk) -> bool {
        self.quirks.contains(&quirk)
    }

    fn reply(&self, frame: Vec<u8>) {
        let copies = 1 + usize::from(self.has(Quirk::DoubleReplies));
        self.inbox.borrow_mut().extend(vec![frame; copies]);
    }

    fn deliver_to_agent(&self, frame: &[u8]) {
        let payload = frames::read_beacon(frame).unwrap();
        let receipt = self.owner.borrow_mut().receive(payload, self.now());
        if let Some(receipt) = receipt.filter(|_| !self.has(Quirk::OldOwner)) {
            self.reply(frames::beacon(OWNER, &receipt));
        }
    }
}

impl FrameIo for Lan {
    fn now(&self) -> Duration {
        self.now.get()
    }

    fn is_own(&self, mac: Mac) -> bool {
        mac == ME
    }

    fn send(&self, _: Nic, frame: &[u8]) -> io::Result<()> {
        let request = frames::read_arp_request(frame);
        self.arp_frames
            .update(|n| n + usize::from(request.is_some()));
        if frame.starts_with(&OWNER) || (frame.starts_with(&GATEWAY) && !self.has(Quirk::NoRelay)) {
            self.deliver_to_agent(frame);
        }
        let Some(mut request) = request.filter(|r| !r.about.is_unspecified()) else {
            return Ok(());
        };
        assert_eq!(frame.len(), 60);
        for (quirk, mac) in [
            (Quirk::Cache, OWNER),
            (Quirk::ProxyArp, GATEWAY),
            (Quirk::SecondAdapter, [2, 0, 0, 0, 0, 1]),
        ] {
            if self.has(quirk) {
                self.reply(frames::arp_reply(request, mac));
            }
        }
        for arrives in [
            !self.has(Quirk::NoFlooding),
            self.has(Quirk::DoubleRequests),
        ] {
            if arrives {
                self.reply(frames::arp_reply(request, OWNER));
                self.deliver_to_agent(frame);
            }
        }
        if self.has(Quirk::Drill) {
            request.from = [0; 4].into();
            self.reply(frames::arp_reply(request, OWNER));
        }
        Ok(())
    }

    fn receive(&self, timeout: Duration) -> io::Result<Option<(u32, Vec<u8>)>> {
        let frame = self.inbox.borrow_mut().pop_front();
        if frame.is_none() {
            self.now.update(|now| now + timeout);
        }
        Ok(frame.map(|frame| (0, frame)))
    }
}

#[test]
fn only_a_reply_that_the_owner_did_not_send_shows_a_cache() {
    use Quirk::*;
    let within = Duration::from_secs(1);
    let segment = Segment {
        nic: Nic { index: 0, mac: ME },
        vips: &[Vip {
            name: String::new(),
            address: [10, 0, 0, 100].into(),
            prefix: Some(24),
            interface: None,
            is_routed: false,
        }],
        tables: &Tables {
            addresses: vec![([10, 0, 0, 1].into(), 24)],
            ..Tables::default()
        },
        query: &SegmentQuery {
            members: vec![[10, 0, 0, 2].into()],
            leader: vec![[10, 0, 0, 2].into()],
            servers: Vec::new(),
            asks_gateway: false,
            members_count: false,
            topic: QueryTopic::Paths,
            within,
            relayed: None,
        },
        member_macs: &[],
    };
    for (quirks, is_cached) in [
        (vec![], Some(false)),
        (vec![NoRelay], Some(false)),
        (vec![DoubleRequests], Some(false)),
        (vec![DoubleRequests, DoubleReplies], Some(false)),
        (vec![ProxyArp, SecondAdapter, Drill], Some(false)),
        (vec![Cache], Some(true)),
        (vec![Cache, NoFlooding], Some(true)),
        (vec![Cache, SecondAdapter, DoubleReplies], Some(true)),
        (vec![NoFlooding], None),
        (vec![OldOwner], None),
    ] {
        let lan = Lan {
            quirks,
            ..Lan::default()
        };
        let expected = is_cached.map(|is_cached| PathTest {
            is_cached,
            is_relayed: Some(!lan.has(NoRelay)),
        });
        let found = run(&lan, &segment, Some(GATEWAY), within).unwrap();
        assert_eq!(found, expected, "{:?}", lan.quirks);
        assert!(lan.arp_frames.get() <= FRAMES_MAX);
        let at_join = finds_cache(&lan, &segment, Some(GATEWAY)).unwrap();
        assert_eq!(at_join, is_cached == Some(true), "{:?}", lan.quirks);
    }

    let query = SegmentQuery {
        leader: vec![[10, 9, 0, 2].into()],
        ..segment.query.clone()
    };
    let with_remote_owner = Segment {
        query: &query,
        ..segment
    };
    let found = run(&Lan::default(), &with_remote_owner, Some(GATEWAY), within).unwrap();
    assert_eq!(found.unwrap().is_relayed, None);
}

#[test]
fn a_flood_of_inquiries_gets_two_receipts_a_second() {
    let mut responder = PathResponder::default();
    let inquiry = Message::Inquiry.write([0; 4]);
    let receipts =
        (0..1000).filter_map(|ms| responder.receive(&inquiry, Duration::from_millis(ms)));
    assert_eq!(receipts.count(), 2);
}

#[test]
fn a_marked_solicitation_is_read_as_a_beacon() {
    let address = "fd00::1".parse().unwrap();
    let frame = frames::marked_request(AddressClaim { address, mac: ME }, address, &[7; 9]);
    assert_eq!(frames::read_beacon(&frame.unwrap()), Some(&[7; 9][..]));
}
