//! The stored push registrations and invitations of an account. Features create them; revocations and operators end them.

use prost::Message;
use rookery_stanza::{BareJid, ClientId};
use rookery_storage::record::VersionedRecord;
use rookery_storage::{AccountDataStore, AccountRecordWrite, SearchTerm, StoreError};

use crate::accounts::AccountManager;
use crate::host_records::{HostRecords, removal};
use crate::links::{MAX_INVITATIONS, hash};
use crate::status::write_records;

/// A push registration (XEP-0357 §5). The record's name is the service's JID, a newline, and the node.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PushRegistration {
    /// The publish options, as XML.
    #[prost(bytes = "vec", optional, tag = "1")]
    pub options: Option<Vec<u8>>,
    /// The resource of the session that enabled it.
    #[prost(string, tag = "2")]
    pub resource: String,
    /// The id of that session's client, or empty.
    #[prost(bytes = "vec", tag = "3")]
    pub client: Vec<u8>,
    /// The credential version of that session.
    #[prost(fixed64, optional, tag = "4")]
    pub credential_version: Option<u64>,
    /// When it was last enabled, in Unix milliseconds.
    #[prost(uint64, optional, tag = "5")]
    pub enabled: Option<u64>,
}

/// A user's invitation (XEP-0401 §5.1). The record's name is the token.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StoredInvitation {
    /// In Unix milliseconds.
    #[prost(uint64, tag = "1")]
    pub expires: u64,
    /// Whether an account was registered with it.
    #[prost(bool, tag = "2")]
    pub has_registered: bool,
    /// The inviter's credential version.
    #[prost(fixed64, optional, tag = "3")]
    pub credential_version: Option<u64>,
}

rookery_storage::protobuf_record!(PushRegistration, "push service");
rookery_storage::protobuf_record!(StoredInvitation, "invitation");

impl PushRegistration {
    /// The record kind.
    pub const KIND: &'static str = "push";
    /// The number of parts into which a search term divides the registrations, so that nodes can share their checks.
    pub const PARTS: u8 = 16;

    /// Builds the write that stores an encoded registration.
    pub fn write(name: String, value: Vec<u8>) -> AccountRecordWrite {
        let part = name.bytes().fold(0, u8::wrapping_add) % Self::PARTS;
        AccountRecordWrite::Put {
            kind: Self::KIND,
            name,
            value,
            terms: vec![Self::search_term(part)],
        }
    }

    /// The term that finds one part of the registrations.
    pub fn search_term(part: u8) -> SearchTerm {
        SearchTerm {
            field: "part",
            text: format!("{part:x}"),
        }
    }

    /// The client that enabled the registration, if it has an id.
    pub fn client_id(&self) -> Option<ClientId> {
        self.client.as_slice().try_into().ok().map(ClientId::new)
    }

    /// The id of the registration with this record name. The name itself may contain a device's secret token.
    pub fn id(name: &str) -> String {
        hash(name, &[])
    }

    /// Reads an account's registrations with their names, including revoked ones.
    pub async fn read_all(
        store: &dyn AccountDataStore,
        account: &BareJid,
    ) -> Result<Vec<(String, Self)>, StoreError> {
        let records = store.read_data(account, Self::KIND, None).await?;
        records
            .into_iter()
            .map(|it| Ok((it.name, Self::from_record(&it.value)?)))
            .collect()
    }
}

impl StoredInvitation {
    /// The record kind.
    pub const KIND: &'static str = "invitation";

    /// Builds the write that stores the invitation under its token.
    pub fn write(&self, token: &str) -> AccountRecordWrite {
        AccountRecordWrite::Put {
            kind: Self::KIND,
            name: token.to_owned(),
            value: self.to_record(),
            terms: vec![Self::term(token)],
        }
    }

    /// The term that finds an invitation among all accounts of a host.
    pub(crate) fn term(token: &str) -> SearchTerm {
        SearchTerm {
            field: "token",
            text: token.to_owned(),
        }
    }
}

impl AccountManager {
    /// Deletes a push registration. Returns false if there is none with this id.
    pub async fn remove_push_registration(
        &self,
        account: &BareJid,
        id: &str,
    ) -> Result<bool, StoreError> {
        self.remove_by_id(account, PushRegistration::KIND, id).await
    }

    /// Deletes a user's invitation. Returns false if there is none with this id.
    pub async fn remove_invitation(&self, account: &BareJid, id: &str) -> Result<bool, StoreError> {
        self.remove_by_id(account, StoredInvitation::KIND, id).await
    }

    async fn remove_by_id(
        &self,
        account: &BareJid,
        kind: &'static str,
        id: &str,
    ) -> Result<bool, StoreError> {
        let records = self.store.read_data(account, kind, None).await?;
        let Some(found) = records.iter().find(|it| hash(&it.name, &[]) == id) else {
            return Ok(false);
        };
        write_records(
            &*self.store,
            account.clone(),
            vec![removal(kind, &found.name)],
        )
        .await
    }
}

impl HostRecords<'_> {
    /// Lists the invitations of users that can still register an account, each with its inviter. Examines at most
    /// 100,000.
    pub async fn user_invitations(
        &self,
    ) -> Result<Vec<(BareJid, crate::AccountInvitation)>, StoreError> {
        let (store, host) = (&self.accounts.store, self.host.domain());
        let found = store.find_data(
            host,
            StoredInvitation::KIND,
            Vec::new(),
            10 * MAX_INVITATIONS,
        );
        let mut open = Vec::new();
        for (inviter, record) in found.await? {
            let stored = StoredInvitation::from_record(&record.value)?;
            if self.now() < stored.expires && !stored.has_registered {
                let invitation = crate::AccountInvitation {
                    id: hash(&record.name, &[]),
                    expires: stored.expires,
                    name: None,
                };
                open.push((inviter, invitation));
            }
        }
        Ok(open)
    }
}
