//! LDAP and Active Directory: searches for a user's entry, and then binds as it.

mod config;
mod entry;
mod groups;
mod pool;

use std::time::Duration;

use async_trait::async_trait;
use rookery_auth::directory::{DirectoryUser, Refusal, Steps, Verdict};
use rookery_auth::groups::Groups;
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;

use crate::config::{DirectoryConfig, DirectoryConfigError};
use crate::recent::Recent;
use crate::source::{Answer, UserSource, clean, exact_account, failure};
pub(crate) use config::LdapConfig;
use entry::{Entry, equals};
use pool::{Extent, INVALID_CREDENTIALS, Pool, Search};

/// The number of names in one filter.
const NAMES_PER_SEARCH: usize = 100;
/// A client that repeats an old password would lock the user out of the directory. This outlasts the window in which
/// Active Directory counts failures by default.
const WRONG_PASSWORD_MEMORY: Duration = Duration::from_secs(31 * 60);

pub(crate) struct LdapSource {
    config: LdapConfig,
    pool: Pool,
    /// The attributes to read of a user.
    attributes: Vec<String>,
    wrong_passwords: Recent,
    clock: Clock,
}

impl LdapSource {
    pub(crate) fn new(
        directory: &DirectoryConfig,
        clock: Clock,
    ) -> Result<Self, DirectoryConfigError> {
        let config = directory.ldap.clone();
        let mut attributes = [
            &entry::STATE.map(str::to_owned)[..],
            &config.name_attributes,
            &config.email_attributes,
            std::slice::from_ref(&config.user_attribute),
        ]
        .concat();
        attributes.sort();
        attributes.dedup();
        Ok(Self {
            config,
            pool: Pool::new(directory)?,
            attributes,
            wrong_passwords: Recent::new(WRONG_PASSWORD_MEMORY),
            clock,
        })
    }

    /// Searches for the users that match any of the filters in `any`.
    async fn users(
        &self,
        host: &str,
        any: &str,
        extent: Extent,
        steps: &Steps,
    ) -> Answer<Vec<Entry>> {
        let filter = format!("(&{}(|{any}))", filter_for(&self.config.filter, host));
        self.pool
            .search(
                Search {
                    base: &dn_for(&self.config.base, host),
                    filter: &filter,
                    attributes: &self.attributes,
                    extent,
                },
                steps,
            )
            .await
    }

    /// Searches for one user or for all. A directory that hides all its users has failed.
    async fn existing_users(
        &self,
        host: &str,
        extent: Extent,
        steps: &Steps,
    ) -> Answer<Vec<Entry>> {
        let attribute = &self.config.user_attribute;
        let users = self
            .users(host, &format!("({attribute}=*)"), extent, steps)
            .await?;
        if users.iter().all(|it| it.values(attribute).is_empty()) {
            return Err(failure(
                "the directory shows no users at all; check ldap.base, filter and user_attribute, and the service account's rights",
            ));
        }
        Ok(users)
    }

    /// The accounts that an entry names. Servers match loosely, so only this decides.
    fn accounts(&self, entry: &Entry, host: &str) -> Vec<BareJid> {
        let suffix = self
            .config
            .user_suffix
            .replace("{host}", host)
            .to_lowercase();
        let account = |name: &String| {
            let (local, rest) = name.split_at_checked(name.len().checked_sub(suffix.len())?)?;
            exact_account(local, host).filter(|_| rest.to_lowercase() == suffix)
        };
        entry
            .values(&self.config.user_attribute)
            .iter()
            .filter_map(account)
            .collect()
    }

    /// Finds the entry of each account, if it is that of an active user.
    async fn find(
        &self,
        accounts: &[BareJid],
        steps: &Steps,
    ) -> Answer<Vec<Result<Entry, Refusal>>> {
        let host = accounts.first().map_or("", BareJid::domain);
        let suffix = self.config.user_suffix.replace("{host}", host);
        let names: String = accounts
            .iter()
            .map(|it| {
                equals(
                    &self.config.user_attribute,
                    &[it.local().unwrap_or_default(), &suffix].concat(),
                )
            })
            .collect();
        let entries = self.users(host, &names, Extent::Few, steps).await?;
        let entries: Vec<_> = entries
            .into_iter()
            .map(|it| (self.accounts(&it, host), it))
            .collect();
        if entries.iter().all(|(names, _)| names.is_empty()) {
            steps.add("search", "checking that the directory shows any user");
            self.existing_users(host, Extent::Any, steps).await?;
        }
        for (_, entry) in &entries {
            steps.add(
                "entry",
                format_args!(
                    "{} has the name {:?}",
                    entry.dn,
                    entry.first(&[&self.config.user_attribute])
                ),
            );
        }
        let mut found = Vec::new();
        for account in accounts {
            let own: Vec<_> = entries
                .iter()
                .filter(|(names, _)| names.contains(account))
                .collect();
            let active: Vec<_> = own
                .iter()
                .filter(|(_, entry)| !self.is_disabled(entry, steps))
                .collect();
            found.push(match active.as_slice() {
                [] if own.is_empty() => Err(Refusal::Unknown),
                [] => Err(Refusal::Disabled),
                [(_, entry)] if self.is_in_login_group(entry, host, steps).await? => {
                    Ok(entry.clone())
                }
                [_] => Err(Refusal::Unknown),
                _ => Err(Refusal::Ambiguous),
            });
        }
        Ok(found)
    }

    fn is_disabled(&self, entry: &Entry, steps: &Steps) -> bool {
        let cause = entry.disabled_by(self.now());
        cause
            .inspect(|name| {
                steps.add(
                    "state",
                    format_args!("disabled by {name}: {}", entry.first(&[name])),
                );
            })
            .is_some()
    }

    fn user(&self, account: &BareJid, entry: &Entry) -> DirectoryUser {
        DirectoryUser {
            id: entry
                .first(&["objectGUID", "nsUniqueId", "entryUUID"])
                .escape_debug()
                .to_string(),
            password_stamp: entry.password_stamp(),
            name: clean(entry.first(&self.config.name_attributes)),
            email: clean(entry.first(&self.config.email_attributes)),
            ..DirectoryUser::new(account.clone())
        }
    }

    fn now(&self) -> u64 {
        self.clock.unix_millis() / 1000
    }
}

#[async_trait]
impl UserSource for LdapSource {
    async fn check_password(
        &self,
        account: &BareJid,
        password: &str,
        steps: &Steps,
    ) -> Answer<Verdict> {
        let entry = match self
            .find(std::slice::from_ref(account), steps)
            .await?
            .pop()
            .unwrap_or(Err(Refusal::Unknown))
        {
            Ok(entry) => entry,
            Err(refusal) => return Ok(Err(refusal)),
        };
        // Servers take these for an anonymous bind, which succeeds (RFC 4513 §5.1.2).
        if password.is_empty() || password.contains('\0') || entry.dn.is_empty() {
            steps.add("bind", "not tried: the password is empty");
            return Ok(Err(Refusal::WrongPassword));
        }
        let attempt = (&entry.dn, entry.password_revision(), password);
        if self.wrong_passwords.contains(attempt) {
            steps.add(
                "bind",
                "not tried: the server has recently refused this password",
            );
            return Ok(Err(Refusal::WrongPassword));
        }
        let result = self.pool.bind(&entry.dn, password, steps).await?;
        steps.add("bind", pool::describe(&result));
        // Active Directory tells a wrong password, 52e, from other causes.
        let is_wrong = result.rc == INVALID_CREDENTIALS
            && result.text.contains("data ") == result.text.contains("data 52e")
            && entry.values("pwdAccountLockedTime").is_empty();
        self.wrong_passwords
            .set(attempt, is_wrong && entry.password_revision().is_some());
        Ok(match result.rc {
            0 => Ok(DirectoryUser {
                grants_until: entry.old_password_until(self.now()),
                ..self.user(account, &entry)
            }),
            _ => Err(Refusal::WrongPassword),
        })
    }

    async fn look_up(&self, accounts: &[BareJid], steps: &Steps) -> Answer<Vec<Verdict>> {
        let found = self.find(accounts, steps).await?.into_iter().zip(accounts);
        Ok(found
            .map(|(entry, account)| Ok(self.user(account, &entry?)))
            .collect())
    }

    fn batch_size(&self) -> usize {
        // A login group takes further searches for each user.
        if self.config.login_group.is_some() {
            NAMES_PER_SEARCH / 10
        } else {
            NAMES_PER_SEARCH
        }
    }

    async fn groups(&self, host: &str) -> Answer<Groups> {
        self.shared_groups(host).await
    }
}

fn dn_for(template: &str, host: &str) -> String {
    template.replace("{host}", &ldap3::dn_escape(host))
}

fn filter_for(template: &str, host: &str) -> String {
    template.replace("{host}", &ldap3::ldap_escape(host))
}
