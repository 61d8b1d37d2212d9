//! Looks users up in Keycloak's administration API. A token alone cannot tell that its user has since been disabled.

use std::sync::Arc;

use async_trait::async_trait;
use reqwest::StatusCode;
use rookery_auth::directory::{DirectoryUser, Refusal, Steps, Verdict};
use rookery_stanza::BareJid;
use serde_json::Value;
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use crate::http_client::{self, text};
use crate::jwt::Provider;
use crate::source::{Answer, UserSource, clean, failure};

pub(crate) struct Keycloak {
    provider: Arc<Provider>,
    url: String,
    /// Whether a user's e-mail address is the JID. Otherwise the user name is the localpart.
    is_by_email: bool,
    access_token: Mutex<Zeroizing<String>>,
}

impl Keycloak {
    pub(crate) fn new(provider: Arc<Provider>, url: &str, claim: &str) -> Self {
        Self {
            provider,
            url: url.to_owned(),
            is_by_email: claim == "email",
            access_token: Mutex::default(),
        }
    }

    /// Returns an access token other than `refused`.
    async fn token(&self, refused: &str) -> Answer<Zeroizing<String>> {
        let mut token = self.access_token.lock().await;
        if **token == refused {
            *token = self.provider.client_token().await?;
        }
        Ok(token.clone())
    }

    async fn users(&self, query: &[(&str, &str)]) -> Answer<Vec<Value>> {
        let get = |token: &str| {
            http_client::send(
                self.provider
                    .client
                    .get(http_client::url(&self.url, "users", query))
                    .bearer_auth(token),
            )
        };
        let token = self.token("").await?;
        let mut response = get(&token).await?;
        if matches!(
            response.status,
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN
        ) {
            response = get(&self.token(&token).await?).await?;
        }
        serde_json::from_value(response.json()?)
            .map_err(|_| failure(format!("{}: the answer is not a list", response.place)))
    }

    async fn find(&self, account: &BareJid, steps: &Steps) -> Answer<Verdict> {
        let (field, name) = if self.is_by_email {
            ("email", account.as_str())
        } else {
            ("username", account.local().unwrap_or_default())
        };
        let mut users = self
            .users(&[
                (field, name),
                ("exact", "true"),
                ("briefRepresentation", "true"),
            ])
            .await?;
        users.retain(|it| text(it, field).is_some_and(|it| it.to_lowercase() == name));
        steps.add(
            "search",
            format_args!("{field} {name} at {}: {} found", self.url, users.len()),
        );
        let user = match users.as_slice() {
            [] if self.users(&[("max", "1")]).await?.is_empty() => {
                return Err(failure(
                    "Keycloak shows no users at all; give the client the role view-users",
                ));
            }
            [] => return Ok(Err(Refusal::Unknown)),
            [user] if user.get("enabled") == Some(&Value::Bool(false)) => {
                return Ok(Err(Refusal::Disabled));
            }
            [user] => user,
            _ => return Ok(Err(Refusal::Ambiguous)),
        };
        let value = |name| text(user, name).unwrap_or_default();
        Ok(Ok(DirectoryUser {
            id: value("id").to_owned(),
            name: clean(&format!("{} {}", value("firstName"), value("lastName"))),
            email: clean(value("email")),
            ..DirectoryUser::new(account.clone())
        }))
    }
}

#[async_trait]
impl UserSource for Keycloak {
    async fn check_password(&self, _: &BareJid, _: &str, steps: &Steps) -> Answer<Verdict> {
        steps.add("password", "this directory takes only tokens");
        Ok(Err(Refusal::WrongPassword))
    }

    async fn look_up(&self, accounts: &[BareJid], steps: &Steps) -> Answer<Vec<Verdict>> {
        let mut verdicts = Vec::new();
        for account in accounts {
            verdicts.push(self.find(account, steps).await?);
        }
        Ok(verdicts)
    }
}
