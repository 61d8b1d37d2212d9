//! Tests of the presence gateway, with a simulated clock and store.

mod subscription;
mod watchers;

use std::collections::BTreeMap;

use super::*;

const LIMITS: SipSubscriptionLimits = SipSubscriptionLimits {
    subscriptions: 3,
    subscriptions_per_user: 2,
    seconds: 600,
};

/// A gateway between `juliet@a.example` on XMPP and `romeo@b.example` on SIP.
struct Fixture {
    gateway: SipPresenceSubscriptions,
    users: SipAndXmppUserPair,
    now: u64,
    has_session: bool,
    store: BTreeMap<String, Vec<u8>>,
    writes: usize,
    stanzas: Vec<Stanza>,
    requests: Vec<SipRequest>,
}

impl Fixture {
    fn new() -> Self {
        Self {
            gateway: SipPresenceSubscriptions::restore(LIMITS, &[]).unwrap(),
            users: SipAndXmppUserPair {
                sip: BareJid::parse("romeo@b.example").unwrap(),
                xmpp: BareJid::parse("juliet@a.example").unwrap(),
            },
            now: 1_000_000,
            has_session: true,
            store: BTreeMap::new(),
            writes: 0,
            stanzas: Vec::new(),
            requests: Vec::new(),
        }
    }

    fn run<T>(
        &mut self,
        input: impl FnOnce(
            &mut SipPresenceSubscriptions,
            &SipAndXmppUserPair,
            &mut PresenceActions,
        ) -> T,
    ) -> T {
        let mut actions = PresenceActions::at(self.now);
        let result = input(&mut self.gateway, &self.users, &mut actions);
        for users in std::mem::take(&mut actions.session_checks) {
            self.gateway
                .handle_session_check(&users, self.has_session, &mut actions);
        }
        self.writes += actions.writes.len();
        for write in actions.writes {
            match write {
                AccountRecordWrite::Put { name, value, .. } => self.store.insert(name, value),
                AccountRecordWrite::Remove { name, .. } => self.store.remove(&name),
                AccountRecordWrite::Clear { .. } => panic!("nothing clears the records"),
            };
        }
        self.stanzas.extend(actions.stanzas);
        self.requests
            .extend(actions.requests.into_iter().map(|(_, request)| request));
        result
    }

    /// Replaces the gateway with one that has only the stored records, as after a crash.
    fn restart(&mut self) {
        let record = |(name, value): (&String, &Vec<u8>)| AccountRecord {
            kind: RECORD_KIND.to_owned(),
            name: name.clone(),
            value: value.clone(),
        };
        let records: Vec<_> = self.store.iter().map(record).collect();
        self.gateway = SipPresenceSubscriptions::restore(LIMITS, &records).unwrap();
        self.wait(0);
    }

    fn wait(&mut self, seconds: u64) {
        self.now += seconds * 1000;
        self.run(|gateway, _, actions| gateway.tick(actions));
    }

    /// Sends presence from the XMPP user. `resource` is empty or starts with a slash.
    fn send(&mut self, resource: &str, attributes: &str, children: &str) {
        let SipAndXmppUserPair { sip, xmpp } = &self.users;
        let xml = format!(
            "<presence from='{xmpp}{resource}' to='{sip}' {attributes}>{children}</presence>"
        );
        let stanza = Stanza::parse_trusted(xml.into()).unwrap();
        self.run(|gateway, _, actions| gateway.handle_stanza(&stanza, actions));
    }

    fn receive(&mut self, request: &SipRequest) -> SipResponse {
        self.run(|gateway, users, actions| gateway.handle_request(users, request, actions))
    }

    fn respond(&mut self, request: &SipRequest, response: &SipResponse) {
        self.run(|gateway, users, actions| {
            gateway.handle_response(users, request, response, actions);
        });
    }

    /// Removes the only request that was sent.
    #[track_caller]
    fn take_request(&mut self) -> SipRequest {
        assert_eq!(self.requests.len(), 1, "{:?}", self.requests);
        self.requests.remove(0)
    }

    /// Removes the stanzas that were sent, and describes each by its type and the sender's resource.
    fn take_stanzas(&mut self) -> Vec<String> {
        let describe = |stanza: Stanza| {
            assert_eq!(stanza.to, Some(self.users.xmpp.to_jid()));
            let resource = stanza.from.as_ref().unwrap().resource().unwrap_or_default();
            format!(
                "{} {resource}",
                stanza.kind.type_name().unwrap_or("available")
            )
            .trim()
            .to_owned()
        };
        std::mem::take(&mut self.stanzas)
            .into_iter()
            .map(describe)
            .collect()
    }

    #[track_caller]
    fn assert_empty(&self) {
        assert_eq!((self.gateway.counts(), self.store.len()), ([0, 0], 0));
    }
}

#[test]
fn subscriptions_are_limited_per_user_and_in_total() {
    let mut fixture = Fixture::new();
    for (xmpp, sip, is_refused) in [
        ("a", "x", false),
        ("a", "z", false),
        ("a", "y", true),
        ("a", "x", false),
        ("b", "x", false),
        ("c", "x", true),
    ] {
        fixture.users.xmpp = BareJid::parse(&format!("{xmpp}@a.example")).unwrap();
        fixture.users.sip = BareJid::parse(&format!("{sip}@b.example")).unwrap();
        fixture.send("", "type='subscribe'", "");
        assert_eq!(
            fixture.take_stanzas() == ["error"],
            is_refused,
            "{xmpp} {sip}"
        );
    }
    assert_eq!(fixture.gateway.counts(), [0, 3]);
}

#[test]
fn a_damaged_record_is_refused() {
    for (name, value) in [
        ("out a@a.example b@b.example", vec![0xff]),
        ("out", Vec::new()),
    ] {
        let record = AccountRecord {
            kind: RECORD_KIND.to_owned(),
            name: name.to_owned(),
            value,
        };
        assert!(SipPresenceSubscriptions::restore(LIMITS, &[record]).is_err());
    }
}
