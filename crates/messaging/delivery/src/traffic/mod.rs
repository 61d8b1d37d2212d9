//! Measures the traffic of each account, room, host, client address and remote domain, and limits chosen senders.

mod limits;
mod ranking;

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::ops::AddAssign;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_stanza::{BareJid, Jid, MessageType, Stanza, StanzaType};
use rookery_telemetry::{Counter, DynamicLabelMetric, MetricRegistry, label};

pub use limits::{SenderLimit, SenderLimits, SenderRates};
use ranking::Ranking;

/// Number of past minutes that are kept, besides the current one.
pub const TRAFFIC_MINUTES: u32 = 10;
const MINUTE_MS: u64 = 60_000;
/// Maximum records that wait to be ranked. At the limit, the recording thread ranks them.
const MAX_PENDING: usize = 16 * 1024;

label! {
    /// The result of an authentication.
    enum HostLoginResult("result") {
        /// The client has authenticated.
        Success = "success",
        /// The client has not.
        Failure = "failure",
    }
}

/// The load that a sender has caused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The stanzas that it has sent. For a room, those that it has received.
    pub stanzas: u64,
    /// Their size.
    pub bytes: u64,
    /// The messages among them.
    pub messages: u64,
    /// The recipients of its one-to-one messages, broadcasts and stanzas to rooms.
    pub deliveries: u64,
    /// The error replies that it has got, and failed logins.
    pub errors: u64,
}

/// The cause of some [`Usage`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sender {
    /// An account, or only its host, with the address of its client if that is known.
    Client(BareJid, Option<IpAddr>),
    /// A local room.
    Room(BareJid),
    /// A remote server or a component, by an address there and the local address that it has written to.
    Domain(Jid, Jid),
}

/// The kinds of rankings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RankingKind {
    /// A local account.
    Account,
    /// A local room.
    Room,
    /// All accounts of a host.
    Host,
    /// An IPv4 address or an IPv6 /64 of clients.
    Address,
    /// A remote server or a component.
    Domain,
}

/// The traffic of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TrafficMeter(Arc<MeterState>);

#[derive(Debug)]
struct MeterState {
    pending: Mutex<Vec<(Sender, Usage)>>,
    /// The newest first.
    minutes: Mutex<VecDeque<Minute>>,
    limits: SenderLimits,
    messages: DynamicLabelMetric<Counter, ()>,
    errors: DynamicLabelMetric<Counter, ()>,
    logins: DynamicLabelMetric<Counter, (HostLoginResult,)>,
}

/// The second part of a key is the local domain concerned, so that a tenant can be shown its own share.
#[derive(Debug, Default)]
struct Minute {
    start: u64,
    accounts: Ranking<BareJid>,
    rooms: Ranking<BareJid>,
    hosts: Ranking<Arc<str>>,
    addresses: Ranking<(IpAddr, Arc<str>)>,
    domains: Ranking<(Box<str>, Box<str>)>,
}

impl Usage {
    /// The usage of stanzas that were read from a sender.
    #[inline]
    pub fn of(stanzas: &[Stanza]) -> Self {
        let mut usage = Self::default();
        for stanza in stanzas {
            usage.stanzas += 1;
            usage.bytes += stanza.size() as u64;
            if let StanzaType::Message(kind) = stanza.kind {
                usage.messages += 1;
                usage.deliveries += u64::from(kind != MessageType::Groupchat);
            }
        }
        usage
    }

    /// A number of deliveries.
    pub fn deliveries(count: usize) -> Self {
        Self {
            deliveries: count as u64,
            ..Self::default()
        }
    }

    /// A number of errors.
    pub fn errors(count: usize) -> Self {
        Self {
            errors: count as u64,
            ..Self::default()
        }
    }

    fn measures(self) -> [u64; 4] {
        [self.stanzas, self.bytes, self.deliveries, self.errors]
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.stanzas += other.stanzas;
        self.bytes += other.bytes;
        self.messages += other.messages;
        self.deliveries += other.deliveries;
        self.errors += other.errors;
    }
}

impl TrafficMeter {
    /// Returns the registry's instance.
    pub fn of(registry: &MetricRegistry) -> Self {
        registry.shared(|registry| {
            let state = MeterState {
                pending: Mutex::default(),
                minutes: Mutex::new(VecDeque::from([Minute::default()])),
                limits: SenderLimits::new(registry),
                messages: registry.dynamic_family(
                    "host_messages_total",
                    "Messages that a host's clients have sent.",
                    "host",
                ),
                errors: registry.dynamic_family(
                    "host_errors_total",
                    "Error stanzas that a host's clients have got.",
                    "host",
                ),
                logins: registry.dynamic_family(
                    "host_logins_total",
                    "Authentications at a host, by result.",
                    "host",
                ),
            };
            Self(Arc::new(state))
        })
    }

    /// The limits that an operator has set.
    #[inline]
    pub fn limits(&self) -> &SenderLimits {
        &self.0.limits
    }

    /// Records usage. It is ranked later, so that this costs little.
    pub fn record(&self, sender: Sender, usage: Usage) {
        let mut pending = self.0.pending.lock();
        match pending.last_mut() {
            Some((last, total)) if *last == sender => *total += usage,
            _ => pending.push((sender, usage)),
        }
        if pending.len() >= MAX_PENDING {
            drop(pending);
            self.rank_pending();
        }
    }

    /// Records the stanzas of a remote server or a component.
    pub fn record_remote(&self, stanzas: &[Stanza]) {
        let domains = |it: &'_ Stanza| Some((it.from.as_ref()?.clone(), it.to.as_ref()?.clone()));
        let is_same = |one: &Option<Jid>, other: &Option<Jid>| {
            one.as_ref().map(Jid::domain) == other.as_ref().map(Jid::domain)
        };
        for run in stanzas.chunk_by(|a, b| is_same(&a.from, &b.from) && is_same(&a.to, &b.to)) {
            if let Some((from, to)) = run.first().and_then(domains) {
                self.record(Sender::Domain(from, to), Usage::of(run));
            }
        }
    }

    /// Records an authentication at a served host.
    pub fn record_login(&self, host: &str, address: IpAddr, is_success: bool) {
        let logins = self.0.logins.of(host);
        if is_success {
            return logins.of(HostLoginResult::Success).increment();
        }
        logins.of(HostLoginResult::Failure).increment();
        self.record(
            Sender::Client(BareJid::from_prepared(host), Some(address)),
            Usage::errors(1),
        );
    }

    /// Creates a host's series at zero.
    pub fn add_host(&self, host: &str) {
        drop((
            self.0.messages.of(host),
            self.0.errors.of(host),
            self.0.logins.of(host),
        ));
    }

    /// Ranks the records, and ends minutes and limits. Call it every second, with the time in Unix milliseconds.
    pub fn tick(&self, now: u64) {
        self.rank_pending();
        self.0.limits.remove_expired(now);
        let mut minutes = self.0.minutes.lock();
        match minutes.front_mut() {
            Some(first) if first.start == 0 => first.start = now,
            Some(current) if now.abs_diff(current.start) < MINUTE_MS => {}
            _ => {
                minutes.truncate(TRAFFIC_MINUTES as usize);
                minutes.push_front(Minute {
                    start: now,
                    ..Minute::default()
                });
            }
        }
    }

    /// Adds up the current minute and `minutes` earlier ones, for the local domains that are `wanted`. Returns their start too.
    pub fn read(
        &self,
        minutes: u32,
        is_wanted: impl Fn(&str) -> bool,
    ) -> (BTreeMap<(RankingKind, String), Usage>, u64) {
        self.rank_pending();
        let (mut totals, mut start) = (BTreeMap::<_, Usage>::new(), 0);
        for minute in self.0.minutes.lock().iter().take(minutes as usize + 1) {
            start = minute.start;
            minute.each(|kind, name, domain, usage| {
                if is_wanted(domain) {
                    *totals.entry((kind, name.to_string())).or_default() += usage;
                }
            });
        }
        (totals, start)
    }

    /// Forgets a deleted account.
    pub fn forget(&self, account: &BareJid) {
        self.rank_pending();
        for minute in &mut *self.0.minutes.lock() {
            minute.accounts.forget(|it| it == account);
        }
    }

    fn rank_pending(&self) {
        let mut minutes = self.0.minutes.lock();
        let pending = std::mem::take(&mut *self.0.pending.lock());
        let Some(minute) = minutes.front_mut() else {
            return;
        };
        // The totals of each host, with those of its authenticated clients.
        let mut hosts = foldhash::HashMap::<Arc<str>, (Arc<str>, Usage, Usage)>::default();
        for (sender, usage) in pending {
            match sender {
                Sender::Client(account, address) => {
                    let (host, all, of_accounts) = if let Some(it) = hosts.get_mut(account.domain())
                    {
                        it
                    } else {
                        let host = Arc::<str>::from(account.domain());
                        let empty = (Arc::clone(&host), Usage::default(), Usage::default());
                        hosts.entry(host).or_insert(empty)
                    };
                    *all += usage;
                    if let Some(address) = address {
                        minute
                            .addresses
                            .add((client_network(address), Arc::clone(host)), usage);
                    }
                    if account.local().is_some() {
                        *of_accounts += usage;
                        minute.accounts.add(account, usage);
                    }
                }
                Sender::Room(room) => minute.rooms.add(room, usage),
                Sender::Domain(from, to) => minute
                    .domains
                    .add((from.domain().into(), to.domain().into()), usage),
            }
        }
        for (host, all, of_accounts) in hosts.into_values() {
            self.0.messages.of(&host).get(()).add(of_accounts.messages);
            self.0.errors.of(&host).get(()).add(of_accounts.errors);
            minute.hosts.add(host, all);
        }
    }
}

impl Minute {
    /// Visits each entry with its kind, name and local domain.
    fn each(&self, mut visit: impl FnMut(RankingKind, &dyn std::fmt::Display, &str, Usage)) {
        for (kind, ranking) in [
            (RankingKind::Account, &self.accounts),
            (RankingKind::Room, &self.rooms),
        ] {
            ranking
                .iter()
                .for_each(|(jid, usage)| visit(kind, jid, jid.domain(), usage));
        }
        for (host, usage) in self.hosts.iter() {
            visit(RankingKind::Host, host, host, usage);
        }
        for ((address, host), usage) in self.addresses.iter() {
            visit(RankingKind::Address, address, host, usage);
        }
        for ((remote, local), usage) in self.domains.iter() {
            visit(RankingKind::Domain, remote, local, usage);
        }
    }
}

/// An IPv4 address, or the first address of an IPv6 /64, because one client may have all of that.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(it) if !it.is_loopback() => Ipv6Addr::from_bits(it.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_counts_for_account_host_and_network_until_its_minute_is_too_old() {
        let registry = MetricRegistry::new();
        let meter = TrafficMeter::of(&registry);
        let message = [Stanza::message(MessageType::Chat)];
        let send = |account, address: &str| {
            let sender = Sender::Client(BareJid::parse(account).unwrap(), address.parse().ok());
            meter.record(sender, Usage::of(&message));
        };
        let read = |minutes, host: &str| {
            let (totals, _) = meter.read(minutes, |it| it.starts_with(host));
            let rows = totals
                .into_iter()
                .map(|((_, name), it)| format!("{name} {}", it.stanzas));
            rows.collect::<Vec<_>>().join(", ")
        };
        meter.tick(1);
        send("bot@a.example", "2001:db8::1");
        send("bot@a.example", "2001:db8::2");
        meter.tick(1 + MINUTE_MS);
        send("user@b.example", "2001:db8::3");
        assert_eq!(read(1, "a."), "bot@a.example 2, a.example 2, 2001:db8:: 2");
        assert!(read(1, "").ends_with("a.example 2, b.example 1, 2001:db8:: 3"));
        assert!(
            registry
                .render()
                .contains("rookery_host_messages_total{host=\"a.example\"} 2\n")
        );
        meter.forget(&BareJid::parse("user@b.example").unwrap());
        assert_eq!(read(0, ""), "b.example 1, 2001:db8:: 1");
        (2..=11).for_each(|it| meter.tick(1 + it * MINUTE_MS));
        assert_eq!(read(TRAFFIC_MINUTES, ""), "b.example 1, 2001:db8:: 1");
    }
}
