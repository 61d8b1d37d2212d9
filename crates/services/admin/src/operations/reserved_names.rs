//! Lists, reserves and releases the names that no new account may have.

use rookery_auth::NameReservation;

use super::prelude::*;
use crate::error::ErrorCode;

/// A page of reserved names.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ReservedNames {
    names: Vec<ReservedName>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// A name that no new account may have.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct ReservedName {
    jid: String,
    since: Timestamp,
    /// The expiry of the invitation that holds the name; null if the reservation is permanent.
    until: Option<Timestamp>,
}

/// List the reserved names of a host in order.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ListReservedNames {
    /// The name of the host.
    host: String,
    /// List the names of deleted accounts instead, which only operators can use again.
    #[serde(default)]
    deleted: bool,
    /// Start after this localpart.
    after: Option<String>,
    /// The maximum number of names.
    #[serde(default)]
    limit: PageLimit,
}

impl Operation for ListReservedNames {
    type Answer = ReservedNames;
    const SPEC: OperationSpec =
        OperationSpec::read("list_reserved_names", "reserved_names", VIEWERS)
            .host_field("host")
            .command("name", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<ReservedNames> {
        let host = cx.host(&self.host)?;
        let records = cx.accounts.host_records(host.domain());
        let mut found = if self.deleted {
            let after = self.after.as_deref().unwrap_or_default();
            let deleted = records.deleted_names(after, self.limit.count() + 1);
            let deleted = deleted.await?.into_iter();
            let listed = |(name, since)| (name, NameReservation { since, until: None });
            deleted.map(listed).collect()
        } else {
            records.reservations().await?
        };
        found.retain(|(name, _)| Some(name) > self.after.as_ref());
        let next = cut_page(&mut found, self.limit.count(), |(name, _)| name.clone());
        let names = found.into_iter().map(|(name, it)| ReservedName {
            jid: format!("{name}@{host}"),
            since: Timestamp::rounded(it.since),
            until: it.until.map(Timestamp::rounded),
        });
        Ok(ReservedNames {
            names: names.collect(),
            next,
        })
    }
}

/// Keep a name from being registered, added or imported.
///
/// An account that has the name keeps working, and the name stays reserved after its deletion.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReserveName {
    /// The JID with that name.
    jid: BareAddress,
}

impl Operation for ReserveName {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("reserve_name", "done", ADMINS)
        .host_field("jid")
        .command("name", "reserve")
        .message("{jid} reserved");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let account = cx.accounts.parse_existing_jid(self.jid.0.as_str())?;
        cx.accounts
            .host_records(account.domain())
            .reserve(&account)
            .await?;
        Ok(Done {})
    }
}

/// Let users take a name that is reserved, or whose account was deleted.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReleaseName {
    /// The JID with that name.
    jid: BareAddress,
}

impl Operation for ReleaseName {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("release_name", "done", ADMINS)
        .host_field("jid")
        .command("name", "release")
        .message("{jid} released");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let account = cx.accounts.parse_existing_jid(self.jid.0.as_str())?;
        let records = cx.accounts.host_records(account.domain());
        if !records.release(&account).await? {
            return Err(ErrorCode::NotFound.refuse("this name is not reserved"));
        }
        Ok(Done {})
    }
}
