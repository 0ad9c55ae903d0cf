//! Tests of the voters during a planned absence.

use super::*;

impl Led {
    fn stops(&mut self, node: u8) {
        self.stopping.push(node);
        self.pass(200);
        self.dies(node);
    }
}

fn three() -> Led {
    Led::of(&[1, 2, 3], &[])
}

#[test]
fn a_node_in_maintenance_keeps_its_vote_for_30_minutes() {
    let mut led = three();
    led.node.set(3, AdminState::Maintenance);
    led.dies(3);
    led.pass(30 * MINUTE);
    assert_eq!(led.asked, []);
    assert_eq!(led.tolerance(), (0, vec![1, 2]));
    led.pass(1000);
    assert_eq!(led.asked, [set(&[1])]);
}

#[test]
fn a_clean_stop_does_not_excuse_a_later_crash() {
    let mut led = three();
    led.stops(3);
    led.pass(2 * MINUTE);
    led.comes_back(3);
    led.pass(1000);
    assert_eq!(led.asked, []);
    led.dies(3);
    led.pass(MINUTE + 1000);
    assert_eq!(led.asked, [set(&[1])]);
}

#[test]
fn an_explicit_timeout_or_a_spare_node_ends_the_wait() {
    let explicit = Led::within(&[1, 2, 3], &[], Some(Duration::from_secs(60)));
    for (mut led, voters) in [
        (explicit, set(&[1])),
        (Led::of(&[1, 2, 3], &[4]), set(&[1, 2, 4])),
    ] {
        led.stops(3);
        led.pass(MINUTE + 1000);
        assert_eq!(led.asked, [voters]);
    }
}

#[test]
fn a_second_stop_shrinks_the_voters_unless_a_timeout_is_set() {
    for seconds in [None, Some(0), Some(3600)] {
        let mut led = Led::within(&[1, 2, 3], &[], seconds.map(Duration::from_secs));
        led.dies(3);
        led.pass(1000);
        led.stops(2);
        assert_eq!(led.asked.pop(), seconds.is_none().then(|| set(&[1])));
    }
}

#[test]
fn the_last_two_nodes_keep_the_voters_if_they_stop_together() {
    let mut led = three();
    led.stopping.push(2);
    led.pass(200);
    led.node.feed(Event::Own(Arc::new(NodeReport {
        eligible: true,
        is_stopping: true,
        ..NodeReport::default()
    })));
    led.dies(3);
    led.pass(1000);
    assert_eq!(led.asked, []);
    assert_eq!(led.node.c.successor(Urgency::SHUTDOWN), None);
}

#[test]
fn a_stopping_owner_waits_until_it_can_move_the_only_vote() {
    let mut led = three();
    let since = at(led.node.now);
    let waits = |led: &Led| led.node.c.delays_stop(at(led.node.now), since);
    assert!(!waits(&led));
    led.dies(3);
    led.pass(1000);
    assert!(waits(&led));
    led.news.voters.push(set(&[1]));
    led.feed_news();
    assert!(waits(&led));
    (led.news.voters, led.news.learners) = (vec![set(&[1])], set(&[2, 3]));
    led.feed_news();
    assert!(!waits(&led));
    assert_eq!(led.node.c.successor(Urgency::SHUTDOWN), Some(n(2)));
}
