//! Queries on a simulated segment. Host `n` has the address 10.0.0.n.

use super::*;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

const ME: u8 = 1;
const MEMBER: u8 = 2;
const PRINTER: u8 = 50;
const VIP: u8 = 100;
const GATEWAY: u8 = 254;
const ROUND: Duration = Duration::from_millis(250);

fn ip(host: u8) -> IpAddr {
    [10, 0, 0, host].into()
}

fn mac(host: u8) -> Mac {
    [2, 0, 0, 0, 0, host]
}

#[derive(Default)]
struct Lan {
    hosts: Vec<u8>,
    members_count: bool,
    member_macs: Vec<Mac>,
    /// The gateway sends the VIP's traffic to another machine.
    is_diverted: Cell<bool>,
    lost_echoes: Cell<u32>,
    now: Cell<Duration>,
    inbox: RefCell<VecDeque<Vec<u8>>>,
    sent: RefCell<Vec<Vec<u8>>>,
    querier: RefCell<Querier>,
}

impl FrameIo for Lan {
    fn now(&self) -> Duration {
        self.now.get()
    }

    fn is_own(&self, other: Mac) -> bool {
        other == mac(ME)
    }

    fn send(&self, _: Nic, frame: &[u8]) -> io::Result<()> {
        let request = frames::read_arp_request(frame).unwrap();
        let host = request.about.octets()[3];
        assert_eq!(
            request.from,
            if host == VIP { [0; 4].into() } else { ip(ME) }
        );
        if self.hosts.contains(&host) {
            self.inbox
                .borrow_mut()
                .push_back(frames::arp_reply(request, mac(host)));
        }
        self.sent.borrow_mut().push(frame.to_vec());
        Ok(())
    }

    fn send_from_vip(&self, _: Nic, frame: &[u8]) -> io::Result<()> {
        if frames::read_arp(frame).is_some() {
            self.is_diverted.set(false);
        } else if self.lost_echoes.get() > 0 {
            self.lost_echoes.update(|count| count - 1);
        } else if !self.is_diverted.get() {
            let mut reply = frame.to_vec();
            reply[..12].rotate_left(6);
            reply[34] = 0;
            self.inbox.borrow_mut().push_back(reply);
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

impl Lan {
    fn with(hosts: &[u8]) -> Lan {
        Lan {
            hosts: hosts.to_vec(),
            ..Lan::default()
        }
    }

    fn round(&self, topic: QueryTopic) -> SegmentAnswer {
        let tables = Tables {
            addresses: vec![(ip(VIP), 24), (ip(ME), 24)],
            gateways: vec![ip(GATEWAY)],
            neighbours: [VIP, MEMBER]
                .into_iter()
                .chain(PRINTER..90)
                .map(|n| (ip(n), mac(n)))
                .collect(),
        };
        let at = Attachment {
            io: self,
            nic: Nic {
                index: 0,
                mac: mac(ME),
            },
            vips: &[Vip {
                name: String::new(),
                address: ip(VIP),
                prefix: Some(24),
                interface: None,
            }],
            read_tables: &|| Ok(tables.clone()),
        };
        let query = SegmentQuery {
            members: vec![ip(MEMBER)],
            servers: vec![ip(ME), [10, 9, 9, 9].into()],
            members_count: self.members_count,
            topic,
            within: ROUND * 2 / 3,
        };
        let start = self.now();
        let answer = self
            .querier
            .borrow_mut()
            .query(&at, &query, &self.member_macs);
        assert!(self.now() <= start + query.within);
        self.now.set(start + ROUND);
        answer.unwrap()
    }
}

#[test]
fn only_a_reply_from_a_host_that_counts_shows_a_live_segment() {
    let is_live = |lan: Lan| (0..20).any(|_| lan.round(QueryTopic::Vip).is_live);
    assert!(is_live(Lan::with(&[PRINTER + 15])));
    assert!(!is_live(Lan::with(&[ME, MEMBER, VIP])));
    assert!(is_live(Lan {
        members_count: true,
        ..Lan::with(&[MEMBER])
    }));
    assert!(!is_live(Lan {
        member_macs: vec![mac(GATEWAY)],
        ..Lan::with(&[GATEWAY])
    }));
    // A port that only receives still gets broadcasts.
    let inbox = RefCell::new(frames::announcements(ip(GATEWAY), mac(GATEWAY)).into());
    assert!(!is_live(Lan {
        inbox,
        ..Lan::default()
    }));
}

#[test]
fn the_last_host_is_asked_alone_and_replaced_within_one_query() {
    let mut lan = Lan::with(&[GATEWAY, PRINTER]);
    for host in [GATEWAY, PRINTER] {
        assert!(lan.round(QueryTopic::Hosts).is_live);
        lan.sent.take();
        assert!(lan.round(QueryTopic::Hosts).is_live);
        assert!(matches!(&lan.sent.take()[..], [only] if only.starts_with(&mac(host))));
        lan.hosts.remove(0);
    }
}

#[test]
fn a_search_and_four_beacons_stay_within_the_limit_of_arp_inspection() {
    let lan = Lan::default();
    let frames = [(); 40].map(|()| {
        lan.round(QueryTopic::Vip);
        lan.sent.take().len() + 1
    });
    assert_eq!(
        frames.windows(4).map(|second| second.iter().sum()).max(),
        Some(15_usize)
    );
}

#[test]
fn an_owner_is_reported() {
    for (hosts, is_owned) in [(&[GATEWAY][..], false), (&[GATEWAY, VIP], true)] {
        let answer = Lan::with(hosts).round(QueryTopic::Vip);
        assert_eq!((answer.is_live, answer.vip_answered), (true, is_owned));
    }
}

#[test]
fn the_vip_is_contested_only_if_an_announcement_brings_the_replies_back() {
    for (is_diverted, lost, is_contested) in [
        (false, 0, false),
        (false, 1, false),
        (false, 2, false),
        (false, 5, false),
        (true, 9, false),
        (true, 0, true),
    ] {
        let lan = Lan::with(&[GATEWAY]);
        lan.is_diverted.set(is_diverted);
        lan.lost_echoes.set(lost);
        let answer = lan.round(QueryTopic::ReturnPath);
        assert_eq!((answer.is_live, answer.is_contested), (true, is_contested));
    }
}
