//! The joins that the limit for guests does not count.

use std::sync::atomic::Ordering;

use super::*;

#[test]
fn local_users_rejoin_freely_after_a_disruption() {
    let mut fixture = Fixture::strict();
    let disrupted_at = &fixture.room.shared_config.defences.disrupted_at;
    disrupted_at.store(fixture.now, Ordering::Relaxed);
    for number in 0..300 {
        assert_eq!(fixture.join(&format!("user{number}@example.org")), "");
    }
    let cycle = ACTIONS[9].replace("guest", "user0");
    assert_eq!(fixture.passes("user0@example.org", &cycle), 5 + 4);
    assert_eq!(fixture.join("remote@far.example"), WAIT);
    fixture.now += 5 * 60 * 1000;
    let joins = (0..20).map(|it| fixture.join(&format!("late{it}@example.org")));
    assert_eq!(joins.filter(String::is_empty).count(), 5);
}

#[test]
fn guests_who_have_stayed_can_return_together_once() {
    let mut fixture = Fixture::strict();
    let guests: Vec<_> = (0..20).map(|it| format!("guest{it}@far.example")).collect();
    for guest in &guests {
        assert_eq!(fixture.join(guest), "");
        fixture.now += 60 * 1000;
    }
    let mut returns = || {
        for guest in &guests {
            fixture.ask(guest, "<presence type='unavailable' to='ROOM/guest'/>");
        }
        guests
            .iter()
            .filter(|it| fixture.join(it).is_empty())
            .count()
    };
    assert_eq!((returns(), returns()), (20, 5));
}
