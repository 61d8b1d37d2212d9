//! Benchmark of the traffic ranking.

use std::net::Ipv4Addr;

use rookery_delivery::{Sender, TrafficMeter, Usage};
use rookery_stanza::BareJid;
use rookery_telemetry::MetricRegistry;

use crate::{samples, stanza};

/// The costly case: each message comes in a read of its own, from a sender that the ranking does not know yet.
pub(crate) fn message() -> Box<dyn FnMut()> {
    let meter = TrafficMeter::of(&MetricRegistry::new());
    let sender = |it: u32| {
        let account = BareJid::parse(&format!("user{it}@example.com")).unwrap();
        Sender::Client(account, Some(Ipv4Addr::from_bits(it).into()))
    };
    let senders: Vec<_> = (0..10_000).map(sender).collect();
    let message = [stanza::read(samples::MESSAGE)];
    let mut next = 0;
    let mut send = move || {
        next = (next + 1) % senders.len();
        if let Some(sender) = senders.get(next) {
            meter.record(sender.clone(), Usage::of(&message));
        }
        if next % 100 == 0 {
            meter.tick(1);
        }
    };
    // The tables have their full size by then.
    (0..10_000).for_each(|_| send());
    Box::new(send)
}
