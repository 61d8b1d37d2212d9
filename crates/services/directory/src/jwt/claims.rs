//! Checks the claims of an authentic token (RFC 7519 §4.1), without I/O.

use std::time::Duration;

use rookery_auth::directory::{Credential, DirectoryUser, IdSource, Refusal, Steps, Verdict};
use serde_json::Value;

use super::{JwtConfig, Naming};
use crate::http_client::text;
use crate::source::clean;

/// How far the issuer's clock may be ahead, in seconds.
const CLOCK_SKEW: u64 = 60;
/// A larger time is in milliseconds by mistake, and would never pass.
const MAX_TIME: u64 = 1_000_000_000_000;
/// The claims that name the client: OpenID's, RFC 9068's, Okta's, and that of Entra ID's first version.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "cid", "appid"];
/// The claims that say whether `email` is verified: OpenID's, and Entra ID's.
const VERIFIED_CLAIMS: [&str; 2] = ["email_verified", "xms_edov"];

/// The rules for the tokens of one issuer.
pub(super) struct Rules<'a> {
    pub(super) config: &'a JwtConfig,
    pub(super) naming: &'a Naming,
    /// The entry of `other_issuers` whose key has signed the token.
    pub(super) other_issuer: Option<&'a str>,
}

impl Rules<'_> {
    /// Returns the user of a token at the Unix time `now`.
    pub(super) fn check(
        &self,
        claims: &Value,
        credential: &Credential,
        now: u64,
        steps: &Steps,
    ) -> Verdict {
        let checked = self.check_purpose(claims, &credential.host).and_then(|()| {
            self.check_requirements(claims, &credential.host)?;
            Ok((
                self.user(claims, credential, steps)?,
                lifetime(claims, now)?,
            ))
        });
        let (user, expires) = checked.map_err(|problem| {
            steps.add("claims", problem);
            Refusal::InvalidToken
        })?;
        if expires <= now {
            steps.add("claims", format_args!("expired {} s ago", now - expires));
            return Err(Refusal::ExpiredToken);
        }
        steps.add(
            "claims",
            format_args!("valid for {} for another {} s", user.account, expires - now),
        );
        let issued = time(claims, "iat").ok().flatten();
        Ok(DirectoryUser {
            name: text(claims, "name").map(clean).unwrap_or_default(),
            email: text(claims, "email").map(clean).unwrap_or_default(),
            token_issued: issued,
            undated_expiry: issued.is_none().then_some(expires),
            grants_until: (!self.config.fast_outlives_token).then_some(expires),
            ..user
        })
    }

    /// Checks that this is a bearer access token for this service.
    fn check_purpose(&self, claims: &Value, host: &str) -> Result<(), String> {
        let config = self.config;
        let require =
            |is_valid, name: &str, expected: &str| require(is_valid, claims, name, expected);
        let is_issuer = config.issuer.is_none()
            || self.other_issuer.is_some()
            || text(claims, "iss").is_some_and(|it| config.is_main_issuer(it));
        require(is_issuer, "iss", "jwt.issuer")?;
        let is_audience =
            |wanted: &String| scalars(claims, "aud").any(|it| it == wanted.replace("{host}", host));
        require(
            config.audience.is_empty() || config.audience.iter().any(is_audience),
            "aud",
            "one of jwt.audience",
        )?;
        let client = CLIENT_CLAIMS
            .into_iter()
            .find(|it| claims.get(it).is_some())
            .unwrap_or("client_id");
        let is_client = |it: &String| text(claims, client) == Some(it);
        require(
            config.clients.is_empty() || config.clients.iter().any(is_client),
            client,
            "one of jwt.clients",
        )?;
        let has_scope = |wanted: &String| {
            let mut lists = scalars(claims, "scope").chain(scalars(claims, "scp"));
            lists.any(|list| list.split_whitespace().any(|it| it == wanted))
        };
        require(
            config.scope.as_ref().is_none_or(has_scope),
            "scope",
            "jwt.scope",
        )?;
        for name in ["typ", "token_type", "token_use"] {
            let kind = text(claims, name).unwrap_or_default().to_ascii_lowercase();
            let is_chosen = config
                .requirements()
                .any(|it| it.0 == name && it.1.is_some());
            let is_other = matches!(
                kind.trim_end_matches("_token"),
                "id" | "refresh" | "offline" | "logout"
            );
            require(
                is_chosen || !is_other,
                name,
                "an access token, or this kind in jwt.required_claims",
            )?;
        }
        // Such a token is valid only with the proof of a key (RFC 7800).
        require(claims.get("cnf").is_none(), "cnf", "a bearer token")
    }

    fn check_requirements(&self, claims: &Value, host: &str) -> Result<(), String> {
        let is_met = |(name, wanted): (&str, Option<&str>)| match wanted {
            Some(wanted) => scalars(claims, name).any(|it| it == wanted.replace("{host}", host)),
            None => find(claims, name).is_some_and(|it| !it.is_null() && it != ""),
        };
        self.config.requirements().try_for_each(|(name, _)| {
            let is_valid = self
                .config
                .requirements()
                .filter(|it| it.0 == name)
                .any(is_met);
            require(is_valid, claims, name, "a value of jwt.required_claims")
        })
    }

    fn user(
        &self,
        claims: &Value,
        credential: &Credential,
        steps: &Steps,
    ) -> Result<DirectoryUser, String> {
        let (config, name) = (self.config, self.config.claim.as_str());
        let value = scalar(claims, name).ok_or_else(|| {
            format!("{name} is missing; set jwt.claim to the claim that names the user")
        })?;
        let [own, literal] = self.naming.accounts(&value, &credential.host);
        let account = match &credential.account {
            Some(claimed) => Some(claimed.clone()).filter(|it| {
                [&own, &literal]
                    .into_iter()
                    .flatten()
                    .any(|named| named == it)
            }),
            None => own.clone(),
        };
        let mut user = DirectoryUser::new(account.ok_or_else(|| match &own {
            Some(own) => format!("{name} is {}, which is the account {own}", clean(&value)),
            None => format!(
                "{name} is {}, which is no account of this host; see jwt.user_suffix",
                clean(&value)
            ),
        })?);
        if own.as_ref() != Some(&user.account) {
            steps.add("name", "it looks like another name's escaped form; if the issuer escapes names, set escape_names = false");
            user.is_name_doubtful = true;
        }
        if name == "email" {
            let marks: Vec<_> = VERIFIED_CLAIMS
                .into_iter()
                .filter_map(|it| scalar(claims, it))
                .collect();
            if marks.iter().any(|it| it != "true" && it != "1") {
                return Err("the e-mail address is not verified".to_owned());
            }
            if marks.is_empty() && config.issuer.is_some() && !config.trust_email {
                steps.add("name", "the token does not say that the address is verified; if the issuer verifies all, set jwt.trust_email");
                user.is_name_doubtful = true;
            }
        }
        self.add_id(user, claims)
    }

    fn add_id(&self, mut user: DirectoryUser, claims: &Value) -> Result<DirectoryUser, String> {
        let name = self.config.id_claim.as_str();
        if name.is_empty() {
            return Ok(user);
        }
        // An id is unique only within its issuer (OpenID Connect Core §5.7).
        let id = |name| {
            let value = find(claims, name).filter(|it| !it.is_null())?;
            let id = Some(to_text(value).unwrap_or_else(|| value.to_string()))
                .filter(|it| !it.is_empty())?;
            Some(
                self.other_issuer
                    .map_or_else(|| id.clone(), |it| format!("{it} {id}")),
            )
        };
        require(
            id(name).is_some() || self.config.other_issuers.is_empty(),
            claims,
            name,
            "an id",
        )?;
        user.earlier_id = id("sub").filter(|_| name != "sub");
        Ok(user.with_id(IdSource::Token, id(name).unwrap_or_default()))
    }
}

fn require(is_valid: bool, claims: &Value, name: &str, expected: &str) -> Result<(), String> {
    let found = || find(claims, name).map_or("missing".to_owned(), |it| clean(&it.to_string()));
    is_valid
        .then_some(())
        .ok_or_else(|| format!("{name} is {}; expected {expected}", found()))
}

/// Checks that the token's life has begun, and returns its end.
fn lifetime(claims: &Value, now: u64) -> Result<u64, String> {
    for name in ["nbf", "iat"] {
        if time(claims, name)? > Some(now + CLOCK_SKEW) {
            return Err(format!("{name} is in the future"));
        }
    }
    time(claims, "exp")?.ok_or_else(|| "exp is missing".to_owned())
}

fn time(claims: &Value, name: &str) -> Result<Option<u64>, String> {
    let seconds = |value: &Value| {
        Some(Duration::try_from_secs_f64(value.as_f64()?).ok()?.as_secs())
            .filter(|it| *it < MAX_TIME)
    };
    claims
        .get(name)
        .map(|it| seconds(it).ok_or_else(|| format!("{name} is not a number of seconds")))
        .transpose()
}

/// Finds a claim by its name, or else by a path of names. Those may have dots themselves, such as URLs.
fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        name.match_indices('.')
            .find_map(|(at, _)| find(claims.get(name.get(..at)?)?, name.get(at + 1..)?))
    })
}

fn to_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

fn scalar(claims: &Value, name: &str) -> Option<String> {
    to_text(find(claims, name)?)
}

/// The values of a claim that is a scalar or a list.
fn scalars(claims: &Value, name: &str) -> impl Iterator<Item = String> {
    let values = find(claims, name).map(|it| {
        it.as_array()
            .map_or(std::slice::from_ref(it), Vec::as_slice)
    });
    values.into_iter().flatten().filter_map(to_text)
}
