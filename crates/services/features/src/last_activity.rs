//! XEP-0012: Last Activity.
//!
//! When an account's last resource becomes unavailable, the time and status are stored.
//! Requests to a full JID are delivered like any other and answered by the client.

use prost::Message;
use rookery_extension::{
    AccountData, AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec,
    FeatureStateUpdate, IqAddressee, IqAnswer, IqContext, IqHandler, IqHandlerScope, IqMethod,
    IqRequest, PresenceEvent, SenderRelationToAccount, SessionEventHandler, SupportStatus,
    SupportedStandard,
};
use rookery_lifecycle::Clock;
use rookery_stanza::{Condition, PresenceType, Stanza, StanzaError, StanzaType, ns};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{AccountRecord, AccountRecordUpdate, AccountRecordWrite, StoreError};
use rookery_xml::Element;

/// The XEP-0012 namespace, which is also the disco feature.
const NAMESPACE: &str = "jabber:iq:last";

/// The store's record kind for the last logout. An account has one such record once it has gone offline.
const KIND: &str = "last_activity";

/// Maximum stored length of a status, in bytes.
const MAX_STATUS_BYTES: usize = 1024;

/// Reports the uptime of hosts and how long accounts have been offline.
#[derive(Debug)]
pub struct LastActivityFeature {
    handler: LastActivityHandler,
}

/// Answers last activity requests to hosts and accounts.
#[derive(Debug)]
struct LastActivityHandler {
    clock: Clock,
    started: u64,
}

/// Records when accounts go offline.
#[derive(Debug)]
struct LogoutRecorder;

/// A last activity query (§2).
#[derive(Debug)]
struct LastActivityRequest;

/// The time and status of an account's last unavailable presence. Kept in memory while the account is offline.
#[derive(Clone, Debug, PartialEq, Eq)]
struct LastLogout {
    /// The time of the logout, in unix milliseconds.
    at: u64,
    status: String,
}

#[derive(Clone, PartialEq, Message)]
struct LastLogoutProto {
    #[prost(uint64, tag = "1")]
    at: u64,
    #[prost(string, tag = "2")]
    status: String,
}

// === impl LastActivityFeature ===

impl LastActivityFeature {
    /// Creates the feature. Uptime counts from now.
    pub fn new(clock: Clock) -> Self {
        let started = clock.unix_millis();
        Self {
            handler: LastActivityHandler { clock, started },
        }
    }
}

/// Reads when an account last went offline, in Unix milliseconds, and with which status, from its records.
///
/// # Errors
/// When the record is damaged.
pub fn last_logout(records: &[AccountRecord]) -> Result<Option<(u64, String)>, StoreError> {
    let record = records.iter().find(|record| record.kind == KIND);
    record
        .map(|it| LastLogout::from_record(&it.value).map(|it| (it.at, it.status)))
        .transpose()
}

/// Builds the record of a logout from another server.
pub(crate) fn import(at: u64, status: String) -> AccountRecordWrite {
    LastLogout { at, status }.write()
}

/// Builds a last activity reply (XEP-0012 §2), with the elapsed time in seconds and the status
/// text, if any.
fn query(milliseconds: u64, status: &str) -> Element {
    Element::new("query", NAMESPACE)
        .with_attribute("seconds", (milliseconds / 1000).to_string())
        .with_text(status)
}

// === impl LastActivityFeature ===

impl Feature for LastActivityFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "last_activity",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0012",
                title: "Last Activity",
                version: "2.0",
                status: SupportStatus::Partial,
                note: "A request to a full JID is routed like any other IQ, even if the sender may not see the user's presence.",
            }],
            host_features: &[NAMESPACE],
            account_features: &[NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<LastLogout>();
        registry.session_events(LogoutRecorder);
        registry.iq(self.handler);
    }
}

// === impl LastActivityHandler ===

impl IqHandler for LastActivityHandler {
    type Request = LastActivityRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: true,
        account: Some(SenderRelationToAccount::Stranger),
    };

    fn handle(&self, LastActivityRequest: LastActivityRequest, context: IqContext<'_>) -> IqAnswer {
        let account = context.account;
        IqAnswer::Now(match context.addressee {
            // A host reports its uptime (§5).
            IqAddressee::Host => {
                let up = self.clock.unix_millis().saturating_sub(self.started);
                Ok(Some(query(up, "")))
            }
            // Only presence subscribers may see an account's last activity (§3, §8).
            IqAddressee::Account(_, SenderRelationToAccount::Stranger) => {
                Err(Condition::Forbidden.into())
            }
            // An online account reports 0 seconds (§3). An account that asks about itself is online.
            IqAddressee::Account(_, SenderRelationToAccount::Own) => Ok(Some(query(0, ""))),
            IqAddressee::Account(..) if account.available => Ok(Some(query(0, ""))),
            IqAddressee::Account(..) => match account.feature_state.get::<LastLogout>() {
                Some(departure) => {
                    let away = account.now.saturating_sub(departure.at);
                    Ok(Some(query(away, &departure.status)))
                }
                None => Err(Condition::ItemNotFound.into()), // The account was never online.
            },
        })
    }
}

// === impl LastActivityRequest ===

impl IqRequest for LastActivityRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, _payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self)
    }
}

// === impl LogoutRecorder ===

impl SessionEventHandler for LogoutRecorder {
    fn on_presence(
        &self,
        event: PresenceEvent<'_>,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        match event.stanza.kind {
            StanzaType::Presence(PresenceType::Unavailable) if !account.available => {
                let departure = LastLogout {
                    at: event.last_seen,
                    status: status(event.stanza),
                };
                let update = AccountRecordUpdate {
                    account: account.jid.clone(),
                    writes: vec![departure.write()],
                    limit: u64::MAX, // No quota: the record is small, and the client did not request it.
                };
                let kept = FeatureStateUpdate::new(Some(departure));
                vec![
                    FeatureAction::UpdateState(kept),
                    FeatureAction::Store(update),
                ]
            }
            // The last logout is not reported while the account is online, so free its memory.
            StanzaType::Presence(PresenceType::Available)
                if account.feature_state.get::<LastLogout>().is_some() =>
            {
                vec![FeatureAction::UpdateState(FeatureStateUpdate::new(
                    None::<LastLogout>,
                ))]
            }
            _ => Vec::new(),
        }
    }
}

/// Returns the status of a presence (RFC 6121 §4.7.2.2), truncated.
fn status(presence: &Stanza) -> String {
    let status = presence.child("status", ns::CLIENT).ok().flatten();
    let mut status = status.map_or_else(String::new, |status| status.text().into_owned());
    let whole = (0..=MAX_STATUS_BYTES).rev();
    let end = whole.into_iter().find(|at| status.is_char_boundary(*at));
    status.truncate(end.unwrap_or_default());
    status
}

// === impl LastLogout ===

impl LastLogout {
    fn write(&self) -> AccountRecordWrite {
        AccountRecordWrite::Put {
            kind: KIND,
            name: String::new(),
            value: self.to_record(),
            terms: Vec::new(),
        }
    }
}

impl VersionedRecord for LastLogout {
    const NAME: &'static str = "last activity";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let message = LastLogoutProto {
            at: self.at,
            status: self.status.clone(),
        };
        message.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let LastLogoutProto { at, status } = LastLogoutProto::decode(body)?;
        Ok(Self { at, status })
    }
}

impl AccountData for LastLogout {
    const KIND: &'static str = KIND;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let departure = records.first().map(|datum| Self::from_record(&datum.value));
        departure.transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{IqReply, TestHost};

    const LAST: &str = "<query xmlns='jabber:iq:last'/>";
    const GONE: &str = "<presence type='unavailable'><status>Heading Home</status></presence>";

    /// The seconds and status text of a reply.
    fn reported(got: IqReply) -> (u64, String) {
        let query = got.unwrap().unwrap().unwrap();
        let seconds = query.attribute("seconds").unwrap().parse().unwrap();
        (seconds, query.text().into_owned())
    }

    /// A fixture whose account went offline at second 100.
    fn left() -> TestHost {
        let fixture = TestHost::new();
        fixture.broadcast("<presence/>", true);
        fixture.at(100_000);
        fixture.broadcast(GONE, false);
        fixture.at(1_003_999);
        fixture
    }

    #[test]
    fn an_offline_account_reports_seconds_since_logout_and_its_status_by_s3() {
        let got = left().get_on_account(LAST, SenderRelationToAccount::Subscriber);
        assert_eq!(reported(got), (903, "Heading Home".to_owned()));
    }

    #[test]
    fn last_activity_survives_an_account_reload() {
        let fixture = left();
        fixture.reload();
        let got = fixture.get_on_account(LAST, SenderRelationToAccount::Subscriber);
        assert_eq!(reported(got), (903, "Heading Home".to_owned()));
    }

    #[test]
    fn an_online_account_reports_zero_seconds_by_s3() {
        let fixture = left();
        fixture.broadcast("<presence/>", true);
        let got = fixture.get_on_account(LAST, SenderRelationToAccount::Subscriber);
        assert_eq!(reported(got), (0, String::new()));
        // One of several resources goes offline.
        fixture.broadcast(GONE, true);
        let got = fixture.get_on_account(LAST, SenderRelationToAccount::Subscriber);
        assert_eq!(reported(got), (0, String::new()));
    }

    #[test]
    fn the_own_account_reports_zero_seconds_by_s3() {
        assert_eq!(reported(left().get_on_own(LAST)), (0, String::new()));
    }

    #[test]
    fn strangers_learn_nothing_by_s3_and_s8() {
        for fixture in [left(), TestHost::new()] {
            let got = fixture.get_on_account(LAST, SenderRelationToAccount::Stranger);
            assert_eq!(got, Some(Err(Condition::Forbidden.into())));
        }
    }

    #[test]
    fn an_account_that_was_never_online_has_no_last_activity() {
        let got = TestHost::new().get_on_account(LAST, SenderRelationToAccount::Subscriber);
        assert_eq!(got, Some(Err(Condition::ItemNotFound.into())));
    }

    #[test]
    fn a_long_status_is_truncated_at_a_character_boundary() {
        let fixture = TestHost::new();
        let long = "é".repeat(2000);
        let gone = format!("<presence type='unavailable'><status>a{long}</status></presence>");
        fixture.broadcast(&gone, false);
        let (_, status) =
            reported(fixture.get_on_account(LAST, SenderRelationToAccount::Subscriber));
        assert_eq!(status.len(), MAX_STATUS_BYTES - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn host_reports_its_uptime_by_s5() {
        let fixture = TestHost::new();
        tokio::time::advance(std::time::Duration::from_secs(123)).await;
        assert_eq!(reported(fixture.get_on_host(LAST)), (123, String::new()));
    }

    #[test]
    fn a_last_activity_set_is_a_bad_request_by_s2() {
        let bad = Some(Err(Condition::BadRequest.into()));
        assert_eq!(TestHost::new().set_on_host(LAST), bad);
    }

    #[test]
    fn hosts_and_accounts_announce_last_activity_by_s6() {
        let fixture = TestHost::new();
        assert!(fixture.host_announces("jabber:iq:last"));
        assert!(fixture.account_announces("jabber:iq:last"));
    }
}
