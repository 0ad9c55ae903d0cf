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
    asks_gateway: bool,
    beacons: QueryBeacons,
    has_proxy_arp: bool,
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
        assert_eq!(request.from, ip(ME));
        if self.has_proxy_arp {
            self.inbox
                .borrow_mut()
                .push_back(frames::arp_reply(request, mac(GATEWAY)));
        }
        if self.hosts.contains(&host) {
            self.inbox
                .borrow_mut()
                .push_back(frames::arp_reply(request, mac(host)));
        }
        self.sent.borrow_mut().push(frame.to_vec());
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
                is_routed: false,
            }],
            read_tables: &|| Ok(tables.clone()),
        };
        let query = SegmentQuery {
            members: vec![ip(MEMBER)],
            leader: Vec::new(),
            servers: vec![ip(ME), [10, 9, 9, 9].into()],
            members_count: self.members_count,
            asks_gateway: self.asks_gateway,
            topic,
            within: ROUND * 2 / 3,
            relayed: None,
        };
        let start = self.now();
        let answer = self.querier.borrow_mut().query(&at, &query, &self.beacons);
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
        beacons: QueryBeacons {
            member_macs: vec![mac(GATEWAY)],
            relayed: None
        },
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
fn a_returning_gateway_is_heard_at_once_although_another_host_answers() {
    let mut lan = Lan {
        asks_gateway: true,
        ..Lan::with(&[PRINTER])
    };
    let answers = Vec::from_iter((0..8).map(|_| lan.round(QueryTopic::Hosts)));
    assert!(answers.iter().all(|a| a.is_live && !a.gateway_answered));
    lan.hosts.push(GATEWAY);
    assert!((0..2).any(|_| lan.round(QueryTopic::Hosts).gateway_answered));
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
fn a_members_mac_address_does_not_hide_another_machine() {
    for (hosts, has_member_mac) in [(&[GATEWAY][..], true), (&[GATEWAY, VIP], false)] {
        let mut lan = Lan::with(hosts);
        lan.beacons.member_macs = vec![mac(MEMBER)];
        lan.inbox = RefCell::new(frames::announcements(ip(VIP), mac(MEMBER)).into());
        let answer = lan.round(QueryTopic::Vip);
        assert!(answer.vip_answered);
        assert_eq!(answer.has_member_mac, has_member_mac);
    }
}

#[test]
fn a_gateway_with_proxy_arp_is_no_owner() {
    for (hosts, is_owned) in [(&[][..], false), (&[VIP], true)] {
        let lan = Lan {
            has_proxy_arp: true,
            ..Lan::with(hosts)
        };
        assert!(lan.round(QueryTopic::Hosts).is_live);
        assert_eq!(lan.round(QueryTopic::Vip).vip_answered, is_owned);
    }
}

#[test]
fn an_unknown_client_that_asks_for_the_vip_is_asked_in_turn() {
    const CLIENT: u8 = 200;
    let lan = Lan::with(&[CLIENT]);
    lan.inbox
        .borrow_mut()
        .extend(frames::gateway_request(ip(CLIENT), mac(CLIENT), ip(VIP)));
    assert!(lan.round(QueryTopic::Hosts).is_live);
}

#[test]
fn a_relayed_beacon_is_read_in_both_families() {
    for address in [ip(MEMBER), "fd00::2".parse().unwrap()] {
        let host = AddressClaim {
            address,
            mac: mac(GATEWAY),
        };
        let frame = frames::relayed_beacon(host, host, &[7; 128]).unwrap();
        assert_eq!(frames::read_beacon(&frame), Some(&[7; 128][..]));
    }
}

#[test]
fn the_search_returns_to_a_gateway_that_boots_late_without_a_silent_round() {
    let mut lan = Lan::with(&[PRINTER]);
    for has_gateway in [false, true] {
        assert!((0..60).all(|_| lan.round(QueryTopic::Hosts).is_live));
        assert_eq!(lan.querier.borrow().has_steady_gateway(), has_gateway);
        lan.hosts.push(GATEWAY);
    }
}
