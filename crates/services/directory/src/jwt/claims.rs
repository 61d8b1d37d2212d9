//! Checks the claims of an authentic token (RFC 7519 §4.1), without I/O.

use std::time::Duration;

use rookery_auth::directory::{Credential, DirectoryUser, Refusal, Steps, Verdict};
use rookery_stanza::BareJid;
use serde_json::Value;

use super::JwtConfig;
use crate::http_client::text;
use crate::source::{clean, exact_account};

/// How far the issuer's clock may be ahead, in seconds.
const CLOCK_SKEW: u64 = 60;
/// A larger time is in milliseconds by mistake, and would never pass.
const MAX_TIME: u64 = 1_000_000_000_000;

/// Returns the user of a token at the Unix time `now`.
pub(super) fn check(
    config: &JwtConfig,
    claims: &Value,
    credential: &Credential,
    now: u64,
    steps: &Steps,
) -> Verdict {
    let checked = check_purpose(config, claims, &credential.host)
        .and_then(|()| Ok((account(config, claims, credential)?, lifetime(claims, now)?)));
    let (account, expires) = checked.map_err(|problem| {
        steps.add("claims", problem);
        Refusal::InvalidToken
    })?;
    if expires <= now {
        steps.add("claims", format_args!("expired {} s ago", now - expires));
        return Err(Refusal::ExpiredToken);
    }
    steps.add(
        "claims",
        format_args!("valid for {account} for another {} s", expires - now),
    );
    Ok(DirectoryUser {
        id: scalar(claims, &config.id_claim).unwrap_or_default(),
        name: text(claims, "name").map(clean).unwrap_or_default(),
        email: text(claims, "email").map(clean).unwrap_or_default(),
        token_issued: time(claims, "iat").ok().flatten(),
        grants_until: (!config.fast_outlives_token).then_some(expires),
        ..DirectoryUser::new(account)
    })
}

/// Checks that this is a bearer access token for this service.
fn check_purpose(config: &JwtConfig, claims: &Value, host: &str) -> Result<(), String> {
    let require = |is_valid: bool, name: &str, expected: &str| {
        let found = || {
            claims
                .get(name)
                .map_or("missing".to_owned(), |it| clean(&it.to_string()))
        };
        is_valid
            .then_some(())
            .ok_or_else(|| format!("{name} is {}; expected {expected}", found()))
    };
    require(
        config.issuer.is_none() || text(claims, "iss") == config.issuer.as_deref(),
        "iss",
        "jwt.issuer",
    )?;
    let is_audience =
        |wanted: &String| texts(claims, "aud").any(|it| it == wanted.replace("{host}", host));
    require(
        config.audience.is_empty() || config.audience.iter().any(is_audience),
        "aud",
        "one of jwt.audience",
    )?;
    let client = if claims.get("azp").is_some() {
        "azp"
    } else {
        "client_id"
    };
    require(
        config.clients.is_empty()
            || config
                .clients
                .iter()
                .any(|it| text(claims, client) == Some(it)),
        client,
        "one of jwt.clients",
    )?;
    let mut scopes = texts(claims, "scope")
        .chain(texts(claims, "scp"))
        .flat_map(str::split_whitespace);
    require(
        config
            .scope
            .as_ref()
            .is_none_or(|wanted| scopes.any(|it| it == wanted)),
        "scope",
        "jwt.scope",
    )?;
    for name in ["typ", "token_type", "token_use"] {
        let kind = text(claims, name).unwrap_or_default().to_ascii_lowercase();
        require(
            !matches!(
                kind.trim_end_matches("_token"),
                "id" | "refresh" | "offline" | "logout"
            ),
            name,
            "an access token",
        )?;
    }
    // Such a token is valid only with the proof of a key (RFC 7800).
    require(claims.get("cnf").is_none(), "cnf", "a bearer token")
}

fn account(config: &JwtConfig, claims: &Value, credential: &Credential) -> Result<BareJid, String> {
    let name = config.claim.as_str();
    let value = scalar(claims, name).ok_or_else(|| {
        format!("{name} is missing; set jwt.claim to the claim that names the user")
    })?;
    if name == "email" && scalar(claims, "email_verified").is_some_and(|it| it != "true") {
        return Err("the e-mail address is not verified".to_owned());
    }
    let (local, domain) = match value.split_once('@') {
        Some((local, rest)) if name == "jid" => (local, rest.split('/').next().unwrap_or_default()),
        Some(parts) => parts,
        None if matches!(name, "jid" | "email") => ("", ""),
        None => (value.as_str(), credential.host.as_str()),
    };
    let is_claimed = |it: &BareJid| {
        it.domain() == credential.host
            && credential
                .account
                .as_ref()
                .is_none_or(|claimed| claimed == it)
    };
    exact_account(local, domain)
        .filter(is_claimed)
        .ok_or_else(|| format!("{name} is {}, which is not this account", clean(&value)))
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

fn scalar(claims: &Value, name: &str) -> Option<String> {
    match claims.get(name)? {
        Value::String(text) => Some(text.clone()),
        other @ (Value::Number(_) | Value::Bool(_)) => Some(other.to_string()),
        _ => None,
    }
}

/// The values of a claim that is a string or a list of strings.
fn texts<'a>(claims: &'a Value, name: &str) -> impl Iterator<Item = &'a str> {
    let list = claims
        .get(name)
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    list.filter_map(Value::as_str).chain(text(claims, name))
}
