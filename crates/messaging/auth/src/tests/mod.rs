//! Tests of whole exchanges: RFC examples, an independent client, and malicious input.

mod accounts;
mod authenticator;
mod client;
mod exchange;
mod sasl2;
mod scram;
mod signup;

use rookery_stanza::BareJid;
use rookery_storage::{ScramCredentials, ScramHash};

use crate::config::HostAuthConfig;
use crate::exchange::{
    SaslContext, SaslEntropy, SaslExchange, SaslStepOutcome, ScramKeyLookupResult,
};
use crate::mechanism::SaslMechanism;
use crate::offer::{SaslOffer, TlsAuthDetails};
use crate::password::{ScramSalts, derive};

/// A low iteration count that keeps tests fast. The examples from the standards use their own.
pub(super) const ITERATIONS: u32 = 64;

/// The password of all test accounts.
pub(super) const PASSWORD: &str = "pencil";

pub(super) fn tls() -> TlsAuthDetails {
    TlsAuthDetails {
        exporter: Some([7; 32]),
        server_end_point: Some(vec![8; 32]),
        identities: Vec::new(),
    }
}

pub(super) fn certified(identities: &[&str]) -> TlsAuthDetails {
    let identities = identities
        .iter()
        .map(|jid| BareJid::parse(jid).unwrap())
        .collect();
    TlsAuthDetails {
        identities,
        ..tls()
    }
}

pub(super) fn context(tls: Option<TlsAuthDetails>) -> SaslContext {
    let policy = HostAuthConfig {
        plain: true,
        anonymous: true,
        fast: true,
        ..HostAuthConfig::default()
    };
    let protection = tls.as_ref().map(TlsAuthDetails::protection);
    let offer = SaslOffer::new("localhost", &policy, protection.as_ref());
    SaslContext {
        host: "localhost".to_owned(),
        offer,
        tls,
    }
}

pub(super) fn credentials() -> ScramCredentials {
    let salts = ScramSalts {
        sha1: [1; 16],
        sha256: [2; 16],
        sha512: [3; 16],
    };
    derive(PASSWORD, ITERATIONS, &salts).unwrap()
}

/// Starts an exchange with `initial`. The only account is `juliet`, and passwords are verified
/// synchronously.
pub(super) fn begin(
    mechanism: SaslMechanism,
    context: &SaslContext,
    initial: &[u8],
) -> (SaslExchange, SaslStepOutcome) {
    let mut exchange = SaslExchange::new(mechanism, SaslEntropy([9; 24]));
    let outcome = exchange.receive(context, initial);
    let outcome = answer(&mut exchange, context, outcome);
    (exchange, outcome)
}

/// Answers the key lookups and password checks of an exchange.
fn answer(
    exchange: &mut SaslExchange,
    context: &SaslContext,
    outcome: SaslStepOutcome,
) -> SaslStepOutcome {
    match outcome {
        SaslStepOutcome::FindKeys(wanted) => {
            let known = wanted
                .claim
                .account()
                .is_some_and(|one| one.local() == Some("juliet"));
            let hash = wanted.hash.unwrap_or(ScramHash::Sha256);
            let keys = credentials().keys(hash).clone();
            let outcome = exchange.on_keys_found(
                context,
                ScramKeyLookupResult {
                    keys,
                    hash,
                    account_exists: known,
                },
            );
            answer(exchange, context, outcome)
        }
        SaslStepOutcome::Verify(check) => exchange.on_password_verified(check.run()),
        outcome => outcome,
    }
}

pub(super) const SCRAM: [(SaslMechanism, ScramHash); 6] = [
    (SaslMechanism::ScramSha1, ScramHash::Sha1),
    (SaslMechanism::ScramSha256, ScramHash::Sha256),
    (SaslMechanism::ScramSha512, ScramHash::Sha512),
    (SaslMechanism::ScramSha1Plus, ScramHash::Sha1),
    (SaslMechanism::ScramSha256Plus, ScramHash::Sha256),
    (SaslMechanism::ScramSha512Plus, ScramHash::Sha512),
];
