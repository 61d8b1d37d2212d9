//! One configured directory: its verifier of tokens and its source of users, behind one gate.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rookery_auth::directory::{
    Credential, Directory, DirectoryUser, Purpose, Refusal, Steps, Verdict,
};
use rookery_auth::groups::Groups;
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;

use crate::config::{DirectoryConfig, DirectoryConfigError};
use crate::gate::Gate;
use crate::http::HttpService;
use crate::jwt::{SignedToken, TokenVerifier};
use crate::keycloak::Keycloak;
use crate::ldap::LdapSource;
use crate::program::Program;
use crate::recent::Recent;
use crate::source::{Answer, UserSource};

/// How long stanzas for an unknown name bounce without a new request, unless `recheck_seconds` is shorter.
const REFUSAL_MEMORY: Duration = Duration::from_secs(30);
const GROUPS_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Adapters {
    tokens: Option<TokenVerifier>,
    source: Option<Arc<dyn UserSource>>,
}

pub(crate) struct ConfiguredDirectory {
    pub(crate) config: DirectoryConfig,
    pub(crate) gate: Arc<Gate>,
    adapters: Adapters,
    confirmed: Recent,
    refused: Recent,
    clock: Clock,
}

impl Adapters {
    /// Reads the files, but contacts nobody.
    pub(crate) fn new(
        config: &DirectoryConfig,
        clock: &Clock,
    ) -> Result<Self, DirectoryConfigError> {
        let tokens = config
            .takes_tokens()
            .then(|| TokenVerifier::new(config))
            .transpose()?;
        let provider = tokens.as_ref().and_then(|it| it.provider.clone());
        let source: Option<Arc<dyn UserSource>> = if !config.ldap.servers.is_empty() {
            Some(Arc::new(LdapSource::new(config, clock.clone())?))
        } else if let Some(url) = &config.http.url {
            Some(Arc::new(HttpService::new(config, url)?))
        } else if let Some((path, arguments)) = config.program.command.split_first() {
            Some(Arc::new(Program::new(path, arguments)))
        } else if let (Some(url), Some(provider)) = (&config.keycloak.url, provider) {
            Some(Arc::new(Keycloak::new(provider, url, &config.jwt.claim)))
        } else {
            None
        };
        Ok(Self { tokens, source })
    }
}

impl ConfiguredDirectory {
    pub(crate) fn new(
        config: &DirectoryConfig,
        gate: Arc<Gate>,
        clock: &Clock,
    ) -> Result<Self, DirectoryConfigError> {
        Ok(Self {
            adapters: Adapters::new(config, clock)?,
            confirmed: Recent::new(config.recheck() / 2),
            refused: Recent::new(REFUSAL_MEMORY.min(config.recheck())),
            config: config.clone(),
            gate,
            clock: clock.clone(),
        })
    }

    /// The source, if it may be asked about users.
    pub(crate) fn lookup_source(&self) -> Option<&Arc<dyn UserSource>> {
        self.adapters
            .source
            .as_ref()
            .filter(|_| self.config.lookups)
    }

    /// Asks about accounts of one host in one request. The result is empty if the directory cannot be asked.
    pub(crate) async fn look_up_all(
        &self,
        accounts: &[BareJid],
        purpose: Purpose,
        steps: &Steps,
    ) -> Answer<Vec<Verdict>> {
        let Some(source) = self.lookup_source().cloned() else {
            return Ok(Vec::new());
        };
        let (asked, steps) = (accounts.to_vec(), steps.clone());
        let verdicts = self
            .gate
            .run(
                purpose,
                self.time_limit(),
                Box::pin(async move { source.look_up(&asked, &steps).await }),
            )
            .await?;
        for (account, verdict) in accounts.iter().zip(&verdicts) {
            self.refused.set(account, verdict.is_err());
            if verdict.is_err() {
                self.confirmed.set(account, false);
            }
        }
        Ok(verdicts)
    }

    pub(crate) async fn groups(&self, host: &str) -> Answer<Groups> {
        let (Some(source), host) = (self.adapters.source.clone(), host.to_owned()) else {
            return Ok(Groups::new());
        };
        self.gate
            .run(
                Purpose::Groups,
                GROUPS_TIMEOUT,
                Box::pin(async move { source.groups(&host).await }),
            )
            .await
    }

    /// Fetches the provider's keys, so that a withdrawn one stops working.
    pub(crate) async fn refresh_keys(&self) -> Answer<()> {
        if let Some(tokens) = &self.adapters.tokens {
            tokens
                .fetch_keys(&self.gate, Purpose::Recheck, &Steps::default())
                .await?;
        }
        Ok(())
    }

    /// The time for a whole request, in which each LDAP server may time out.
    fn time_limit(&self) -> Duration {
        self.config
            .timeout()
            .saturating_mul(u32::try_from(self.config.ldap.servers.len() + 1).unwrap_or(u32::MAX))
    }

    async fn check_token(
        &self,
        tokens: &TokenVerifier,
        credential: &Credential,
        steps: &Steps,
    ) -> Answer<Verdict> {
        let token = match tokens
            .verify(
                &self.gate,
                credential,
                self.clock.unix_millis() / 1000,
                steps,
            )
            .await?
        {
            Ok(token) => token,
            refused => return Ok(refused),
        };
        Ok(
            match self.look_up(&token.account, Purpose::Login, steps).await? {
                None => Ok(token),
                // The token's user has given up the name since.
                Some(Ok(user))
                    if self.config.keycloak.url.is_some()
                        && !token.id.is_empty()
                        && user.id != token.id =>
                {
                    steps.add(
                        "claims",
                        "the token's id is not that of the user who has this name",
                    );
                    Err(Refusal::InvalidToken)
                }
                // HTTP services and programs tell only that the user exists.
                Some(Ok(user)) if user == DirectoryUser::new(token.account.clone()) => Ok(token),
                Some(found) => found.map(|user| DirectoryUser {
                    token_issued: token.token_issued,
                    grants_until: token.grants_until,
                    ..user
                }),
            },
        )
    }
}

#[async_trait]
impl Directory for ConfiguredDirectory {
    fn name(&self) -> &str {
        &self.config.name
    }

    fn token_error(&self) -> Option<&str> {
        self.adapters.tokens.as_ref().map(|it| it.error.as_str())
    }

    fn has_groups(&self) -> bool {
        self.config.ldap.has_groups()
    }

    async fn authenticate(&self, credential: Credential, steps: &Steps) -> Answer<Verdict> {
        let source = self
            .adapters
            .source
            .clone()
            .filter(|_| self.config.passwords && !credential.is_token);
        if let Some(tokens) = &self.adapters.tokens
            && (source.is_none() || SignedToken::parse(&credential.secret).is_some())
        {
            return self.check_token(tokens, &credential, steps).await;
        }
        let (Some(source), Some(account), steps) = (source, credential.account, steps.clone())
        else {
            return Ok(Err(Refusal::InvalidToken));
        };
        let request = async move {
            source
                .check_password(&account, &credential.secret, &steps)
                .await
        };
        let mut verdict = self
            .gate
            .run(Purpose::Login, self.time_limit(), Box::pin(request))
            .await?;
        if let (Ok(user), false) = (&mut verdict, self.config.lookups) {
            user.grants_until = Some(self.clock.unix_millis() / 1000 + self.config.recheck_seconds);
        }
        Ok(verdict)
    }

    async fn look_up(
        &self,
        account: &BareJid,
        purpose: Purpose,
        steps: &Steps,
    ) -> Answer<Option<Verdict>> {
        if purpose == Purpose::Recipient && self.refused.contains(account) {
            return Ok(Some(Err(Refusal::Unknown)));
        }
        Ok(self
            .look_up_all(std::slice::from_ref(account), purpose, steps)
            .await?
            .pop())
    }

    fn is_confirmed(&self, account: &BareJid) -> bool {
        self.confirmed.contains(account)
    }

    fn mark_confirmed(&self, account: &BareJid) {
        if self.lookup_source().is_some() {
            self.confirmed.set(account, true);
        }
    }
}

impl fmt::Debug for ConfiguredDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ConfiguredDirectory")
            .field(&self.config.name)
            .finish()
    }
}
