//! Decides whether a directory's user is the owner of an account, without I/O. Every login, lookup and check asks here.
//!
//! An account learns a source's id when that source first vouches for it, and compares it ever after.

use std::collections::BTreeMap;

use prost::Message;
use rookery_storage::access::{DIRECTORY, KIND};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountRecordWrite, SearchTerm};

use super::{DirectoryError, DirectoryUser, IdSource, Refusal};
use crate::{AccountError, AccountStatus};

const MAX_FORMER_OWNERS: usize = 16;

/// An account's owner, and the directory's last answer about that user.
///
/// Release 0.2.0 knows the fields up to `former_id`, and drops the others when it rewrites the record.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DirectoryLink {
    /// The name of the directory. Ids and stamps of different directories are not compared.
    #[prost(string, tag = "1")]
    pub directory: String,
    /// The owner's last [`DirectoryUser::id`]. It is compared only while `ids` is empty.
    #[prost(string, tag = "2")]
    pub id: String,
    #[prost(uint64, tag = "3")]
    password_stamp: u64,
    /// The display name.
    #[prost(string, tag = "4")]
    pub name: String,
    /// The e-mail address.
    #[prost(string, tag = "5")]
    pub email: String,
    /// Whether the owner is no longer an active user, so that the account's grants were revoked.
    #[prost(bool, tag = "6")]
    pub is_disabled: bool,
    /// The id of the owner from whom an operator took the account.
    #[prost(string, tag = "7")]
    former_id: String,
    /// The owner's ids, by [`IdSource::as_str`].
    #[prost(btree_map = "string, string", tag = "8")]
    pub ids: BTreeMap<String, String>,
    /// Whether a doubtful name needs a known token id. Release 0.2.0 made accounts for such names, which keep them.
    #[prost(bool, tag = "9")]
    is_strict: bool,
    #[prost(uint64, tag = "10")]
    key_stamp: u64,
    /// When `is_disabled` was set, in Unix milliseconds. Only a record with this time has a search term.
    #[prost(uint64, optional, tag = "11")]
    pub left_at: Option<u64>,
    /// Whether `name` and `email` are from LDAP; `None` if release 0.2.0 stored them.
    #[prost(bool, optional, tag = "12")]
    pub is_profile_from_ldap: Option<bool>,
    /// The token ids of the last former owners, newest first.
    #[prost(string, repeated, tag = "13")]
    former_token_ids: Vec<String>,
    /// Whether the owner has left since a source last showed an id. The name may have a new user then.
    #[prost(bool, tag = "14")]
    needs_id: bool,
    /// The latest [`DirectoryUser::undated_expiry`] that has logged in.
    #[prost(uint64, tag = "15")]
    pub(super) undated_expiry: u64,
}

rookery_storage::protobuf_record!(DirectoryLink, "directory link");

rookery_telemetry::label! {
    /// Why a directory's answer revokes an account's grants.
    pub enum RevocationCause("cause") {
        /// The user is gone.
        Unknown = "unknown",
        /// The user is disabled.
        Disabled = "disabled",
        /// Another person has the name.
        Replaced = "replaced",
        /// The user has a new password.
        NewPassword = "new_password",
    }
}

impl DirectoryLink {
    /// The name of the record, among those of the kind [`KIND`].
    pub const RECORD: &'static str = DIRECTORY;

    /// The link of an account that has had no owner in this directory.
    fn first(directory: &str) -> Self {
        Self {
            directory: directory.to_owned(),
            is_strict: true,
            ..Self::default()
        }
    }

    pub(super) fn leaver_term() -> SearchTerm {
        SearchTerm {
            field: "directory",
            text: "left".to_owned(),
        }
    }

    pub(super) fn to_write(&self) -> AccountRecordWrite {
        AccountRecordWrite::Put {
            kind: KIND,
            name: Self::RECORD.to_owned(),
            value: self.to_record(),
            terms: Vec::from_iter(self.left_at.map(|_| Self::leaver_term())),
        }
    }

    /// Marks the owner as a leaver at the time `now`.
    pub(super) fn leave(&mut self, now: u64) {
        (self.is_disabled, self.left_at) = (true, self.left_at.or(Some(now)));
        self.needs_id = self.ids.contains_key(IdSource::Token.as_str());
    }

    /// Whether the token id of the owner or of a former one is known.
    pub(super) fn knows_token_ids(&self) -> bool {
        self.ids.contains_key(IdSource::Token.as_str()) || !self.former_token_ids.is_empty()
    }

    /// Checks that the user is the owner, and adds the ids that are new.
    fn learn_ids(&mut self, user: &DirectoryUser) -> Result<(), AccountError> {
        let token = IdSource::Token;
        if self.ids.is_empty() && !self.id.is_empty() {
            self.ids = self.attribute_id(user);
        }
        // The operator has chosen a better claim for the id.
        if let Some(known) = self.ids.get_mut(token.as_str())
            && let Some(new) = user.ids.get(&token).filter(|it| !it.is_empty())
            && user.earlier_id.as_ref() == Some(known)
        {
            known.clone_from(new);
        }
        let has_known_token =
            (self.ids.get(token.as_str())).is_some_and(|known| user.ids.get(&token) == Some(known));
        let mut missing = None;
        for (source, id) in &user.ids {
            // Keycloak lists the ids that its tokens have.
            let alike = self
                .ids
                .get(token.as_str())
                .filter(|_| *source == IdSource::Keycloak);
            match self.ids.get(source.as_str()).or(alike) {
                Some(_) if id.is_empty() => missing = Some(*source),
                Some(known) if known != id => return Err(AccountError::Replaced),
                None if id.is_empty() && *source == token && self.knows_token_ids() => {
                    missing = Some(token);
                }
                None if id.is_empty() => {}
                None if *id == self.former_id || self.former_token_ids.contains(id) => {
                    return Err(AccountError::Replaced);
                }
                _ => drop(self.ids.insert(source.as_str().to_owned(), id.clone())),
            }
        }
        match missing {
            Some(IdSource::Token) => Err(Refusal::MissingId.into()),
            Some(_) => Err(DirectoryError(
                "the directory no longer shows the id of the account's owner; check the service account's rights".to_owned(),
            )
            .into()),
            None if user.is_name_doubtful && self.is_strict && !has_known_token => {
                Err(Refusal::DoubtfulName.into())
            }
            None => Ok(()),
        }
    }

    /// Finds the source of the one id that release 0.2.0 stored. If none of the user's ids is equal, it is charged to the
    /// source that this release would have compared, so that the user is refused as before.
    fn attribute_id(&self, user: &DirectoryUser) -> BTreeMap<String, String> {
        let find = |wanted: &str| user.ids.iter().find(|(_, id)| *id == wanted);
        let source = match find(&self.id).or(find("")).or(user.ids.last_key_value()) {
            _ if user.earlier_id.as_ref() == Some(&self.id) => Some(&IdSource::Token),
            // LDAP was added to a directory of tokens: an entry would have left another kind of id, or its display name.
            Some((IdSource::Ldap, id))
                if *id != self.id
                    && is_ldap_id(id)
                    && (!is_ldap_id(&self.id)
                        || self.name.is_empty()
                            && !user.name.is_empty()
                            && self.password_stamp == 0) =>
            {
                Some(&IdSource::Token)
            }
            found => found.map(|(source, _)| source),
        };
        BTreeMap::from_iter(source.map(|it| (it.as_str().to_owned(), self.id.clone())))
    }

    /// Takes over all but the ids. A source keeps the values that it does not report.
    fn learn_state(&mut self, user: &DirectoryUser, is_login: bool) {
        let is_ldap = user.ids.contains_key(&IdSource::Ldap);
        (self.is_disabled, self.left_at) = (false, None);
        self.undated_expiry = self.undated_expiry.max(user.undated_expiry.unwrap_or(0));
        if !user.id.is_empty() {
            self.id.clone_from(&user.id);
        }
        if is_ldap || !user.id.is_empty() || !user.name.is_empty() || !user.email.is_empty() {
            (self.name, self.email) = (user.name.clone(), user.email.clone());
            self.is_profile_from_ldap = Some(is_ldap);
        }
        for (stored, stamp) in [
            (&mut self.password_stamp, user.password_stamp),
            (&mut self.key_stamp, user.key_stamp),
        ] {
            // A replica that lags has accepted the old password. With its older stamp, the next check revokes that login.
            if is_ldap && (is_login || *stored == DirectoryUser::MUST_CHANGE_PASSWORD)
                || stamp > *stored
            {
                *stored = stamp;
            }
        }
    }

    fn has_older_password_than(&self, user: &DirectoryUser) -> bool {
        let has_heard_from_ldap = self.ids.contains_key(IdSource::Ldap.as_str())
            || self.is_profile_from_ldap.unwrap_or(
                !self.is_strict
                    && (self.id.is_empty() || user.ids.get(&IdSource::Ldap) == Some(&self.id)),
            );
        let is_older = match self.password_stamp {
            0 if !has_heard_from_ldap => false,
            DirectoryUser::MUST_CHANGE_PASSWORD => {
                user.ids.contains_key(&IdSource::Ldap) && user.password_stamp != self.password_stamp
            }
            stamp => stamp < user.password_stamp,
        };
        is_older || (1..user.key_stamp).contains(&self.key_stamp)
    }
}

/// Whether an id has the form of a UUID, or of a binary GUID in base64 or with escapes.
fn is_ldap_id(id: &str) -> bool {
    id.len() >= 35 && id.chars().all(|c| c.is_ascii_hexdigit() || c == '-')
        || id.ends_with("==")
        || id.contains('\\')
}

impl AccountStatus {
    /// Whether the account's grants were revoked because its owner is no longer an active user.
    pub fn is_disabled(&self) -> bool {
        self.link.as_ref().is_some_and(|it| it.is_disabled)
    }

    /// Checks that a user of `directory` owns the account, or may become its first owner. Returns the link to store.
    pub fn check_owner(
        &self,
        directory: &str,
        user: &DirectoryUser,
        is_login: bool,
    ) -> Result<DirectoryLink, AccountError> {
        let stored = self.link_to(directory).cloned();
        let mut link = stored.unwrap_or_else(|| DirectoryLink::first(directory));
        link.learn_ids(user)?;
        link.needs_id &= user.id.is_empty();
        if link.needs_id && is_login {
            return Err(Refusal::MissingId.into());
        }
        link.learn_state(user, is_login);
        Ok(link)
    }

    /// Checks the owner, and returns the user's token id if the account would learn it now.
    pub(super) fn new_token_id<'a>(
        &self,
        directory: &str,
        user: &'a DirectoryUser,
    ) -> Result<Option<&'a str>, AccountError> {
        let is_known = |id: &str| {
            (self.link_to(directory))
                .is_some_and(|it| it.id == id || it.ids.values().any(|it| it == id))
        };
        let id = user.ids.get(&IdSource::Token).map(String::as_str);
        id.filter(|it| !it.is_empty() && !is_known(it))
            .map(|id| self.check_owner(directory, user, false).map(|_| id))
            .transpose()
    }

    /// The link after an operator has handed the account to this user.
    pub(super) fn hand_over(
        &self,
        directory: &str,
        user: &DirectoryUser,
    ) -> Result<DirectoryLink, AccountError> {
        let mut link = Self::default().check_owner(directory, user, false)?;
        // No lookup tells the new owner's token id, so the former owner must not be the first to present one.
        if let Some(old) = &self.link {
            let is_former = |id: &&String| !id.is_empty() && user.ids.values().all(|it| it != *id);
            let tokens = old
                .ids
                .get(IdSource::Token.as_str())
                .into_iter()
                .chain(&old.former_token_ids);
            link.former_token_ids = tokens
                .filter(is_former)
                .take(MAX_FORMER_OWNERS)
                .cloned()
                .collect();
            let only_id = Some(&old.id).filter(|_| old.ids.is_empty() || user.ids.is_empty());
            let mut ids = only_id.into_iter().chain([&old.former_id]);
            link.former_id = ids.find(is_former).cloned().unwrap_or_default();
        }
        Ok(link)
    }

    /// Why this answer of `directory` ends the account's grants, if it does.
    pub fn revocation_cause(
        &self,
        directory: &str,
        verdict: Result<&DirectoryUser, &Refusal>,
    ) -> Option<RevocationCause> {
        let user = match verdict {
            Ok(user) => user,
            Err(Refusal::Unknown) => return Some(RevocationCause::Unknown),
            Err(Refusal::Disabled) => return Some(RevocationCause::Disabled),
            Err(_) => return None,
        };
        match self.check_owner(directory, user, false) {
            Err(AccountError::Replaced) => Some(RevocationCause::Replaced),
            Err(AccountError::Refused(Refusal::DoubtfulName)) => Some(RevocationCause::Unknown),
            _ => (self.link_to(directory)?.has_older_password_than(user))
                .then_some(RevocationCause::NewPassword),
        }
    }

    pub(super) fn link_to(&self, directory: &str) -> Option<&DirectoryLink> {
        self.link.as_ref().filter(|it| it.directory == directory)
    }
}
