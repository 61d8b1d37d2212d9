//! Exchanges of each mechanism from their first message to their outcome.

use proptest::prelude::*;
use rookery_storage::ScramHash;
use rookery_stream::SaslCondition;

use super::client::Client;
use super::{PASSWORD, SCRAM, answer, begin, certified, context, credentials, tls};
use crate::exchange::{
    SaslContext, SaslEntropy, SaslExchange, SaslFailure, SaslStepOutcome, SaslSuccess,
    ScramKeyLookupResult,
};
use crate::mechanism::SaslMechanism;
use crate::offer::ChannelBinding;
use crate::scram::hash::work;

fn success(outcome: SaslStepOutcome) -> SaslSuccess {
    match outcome {
        SaslStepOutcome::Success(success) => success,
        other => panic!("{other:?}"),
    }
}

fn challenge(outcome: SaslStepOutcome) -> Vec<u8> {
    match outcome {
        SaslStepOutcome::Challenge(challenge) => challenge,
        other => panic!("{other:?}"),
    }
}

fn condition(outcome: SaslStepOutcome) -> SaslCondition {
    match outcome {
        SaslStepOutcome::Failure(SaslFailure { condition, .. }) => condition,
        other => panic!("{other:?}"),
    }
}

fn plain(context: &SaslContext, message: &str) -> SaslStepOutcome {
    begin(SaslMechanism::Plain, context, message.as_bytes()).1
}

#[test]
fn each_scram_mechanism_ends_in_success_with_data() {
    let context = context(Some(tls()));
    for (mechanism, hash) in SCRAM {
        let client = Client::new(hash, "JULIET", PASSWORD);
        let client = if mechanism.is_plus() {
            client.bound("tls-exporter", &[7; 32])
        } else {
            client
        };
        let (mut exchange, outcome) = begin(mechanism, &context, client.first().as_bytes());
        let message = challenge(outcome);
        let text = String::from_utf8(message.clone()).unwrap();
        assert!(text.contains(",h="), "{text}: XEP-0474");
        let proven = client.last(&message).unwrap();
        let success = success(exchange.receive(&context, proven.message.as_bytes()));
        assert_eq!(
            success.account.as_str(),
            "juliet@localhost",
            "the prepared name"
        );
        assert_eq!(success.mechanism, mechanism);
        let binding = mechanism.is_plus().then_some(ChannelBinding::TlsExporter);
        assert_eq!(success.channel_binding, binding);
        assert!(proven.accepts(&success.data.unwrap()));
    }
}

#[test]
fn without_an_initial_response_an_empty_challenge_comes_first_by_rfc_4422_s3() {
    let context = context(Some(certified(&["juliet@localhost"])));
    for mechanism in [
        SaslMechanism::ScramSha256,
        SaslMechanism::Plain,
        SaslMechanism::External,
    ] {
        let mut exchange = SaslExchange::new(mechanism, SaslEntropy([9; 24]));
        assert_eq!(challenge(exchange.start_without_response(&context)), b"");
        let message = match mechanism {
            SaslMechanism::Plain => "\0juliet\0pencil",
            SaslMechanism::External => "",
            _ => continue,
        };
        let outcome = exchange.receive(&context, message.as_bytes());
        let outcome = answer(&mut exchange, &context, outcome);
        assert_eq!(success(outcome).account.as_str(), "juliet@localhost");
    }
}

#[test]
fn plain_accepts_only_the_right_password() {
    let context = context(Some(tls()));
    assert_eq!(success(plain(&context, "\0juliet\0pencil")).data, None);
    assert_eq!(
        success(plain(&context, "\0juliet\0pen\u{AD}cil"))
            .account
            .local(),
        Some("juliet")
    );
    for refused in [
        "\0juliet\0pencils",
        "\0juliet\0Pencil",
        "\0romeo\0pencil",
        "\0a b\0pencil",
        "\0juliet@localhost\0pencil",
        "\0juliet\0\u{AD}",
        "\0juliet\0pencil\u{7}",
    ] {
        let outcome = plain(&context, refused);
        assert_eq!(
            condition(outcome),
            SaslCondition::NotAuthorized,
            "{refused:?}"
        );
    }
    let long = format!("\0juliet\0{}", "x".repeat(4000));
    assert_eq!(
        condition(plain(&context, &long)),
        SaslCondition::NotAuthorized
    );
}

#[test]
fn authzid_must_be_the_authenticated_account_by_rfc_6120_s6_3_8() {
    let context = context(Some(tls()));
    success(plain(&context, "juliet@localhost\0juliet\0pencil"));
    for authzid in [
        "romeo@localhost",
        "juliet@localhost/balcony",
        "juliet",
        "juliet@example.com",
    ] {
        let outcome = plain(&context, &format!("{authzid}\0juliet\0pencil"));
        assert_eq!(
            condition(outcome),
            SaslCondition::InvalidAuthzid,
            "{authzid}"
        );
        let first = format!("n,a={authzid},n=juliet,r=abc");
        let (_, outcome) = begin(SaslMechanism::ScramSha1, &context, first.as_bytes());
        assert_eq!(
            condition(outcome),
            SaslCondition::InvalidAuthzid,
            "{authzid}"
        );
    }
    let first = b"n,a=juliet@localhost,n=juliet,r=abc";
    challenge(begin(SaslMechanism::ScramSha1, &context, first).1);
}

#[test]
fn external_requires_an_existing_account_by_xep_0178() {
    let context = context(Some(certified(&["juliet@localhost", "nobody@localhost"])));
    let external = |message: &[u8]| begin(SaslMechanism::External, &context, message).1;
    assert_eq!(
        success(external(b"juliet@localhost")).account.as_str(),
        "juliet@localhost"
    );
    assert_eq!(
        condition(external(b"nobody@localhost")),
        SaslCondition::NotAuthorized
    );
    assert_eq!(condition(external(b"")), SaslCondition::InvalidAuthzid);
    assert_eq!(
        condition(external(b"romeo@localhost")),
        SaslCondition::InvalidAuthzid
    );
}

#[test]
fn anonymous_generates_an_account_without_a_challenge_by_xep_0175() {
    let context = context(None);
    let mut exchange = SaslExchange::new(SaslMechanism::Anonymous, SaslEntropy([0xAB; 24]));
    let account = success(exchange.start_without_response(&context)).account;
    assert_eq!(
        account.as_str(),
        "abababab-abab-4bab-abab-abababababab@localhost"
    );
    let (_, outcome) = begin(SaslMechanism::Anonymous, &context, b"sirhc");
    assert_ne!(success(outcome).account, account);
    // The example of RFC 6120 §6.5.8.
    let (_, outcome) = begin(
        SaslMechanism::Anonymous,
        &context,
        "x".repeat(256).as_bytes(),
    );
    assert_eq!(condition(outcome), SaslCondition::MalformedRequest);
}

#[test]
fn finished_or_pending_exchange_rejects_messages() {
    let context = context(Some(tls()));
    let (mut exchange, outcome) = begin(SaslMechanism::Plain, &context, b"\0juliet\0pencil");
    success(outcome);
    let malformed = SaslCondition::MalformedRequest;
    assert_eq!(
        condition(exchange.receive(&context, b"\0juliet\0pencil")),
        malformed
    );
    assert_eq!(
        condition(exchange.on_password_verified(true)),
        malformed,
        "no verification is pending"
    );

    let mut exchange = SaslExchange::new(SaslMechanism::ScramSha1, SaslEntropy([9; 24]));
    assert!(matches!(
        exchange.receive(&context, b"n,,n=juliet,r=abc"),
        SaslStepOutcome::FindKeys(_)
    ));
    assert_eq!(
        condition(exchange.receive(&context, b"n,,n=juliet,r=abc")),
        malformed
    );
    let found = ScramKeyLookupResult {
        keys: credentials().sha1,
        hash: ScramHash::Sha1,
        account_exists: true,
    };
    assert_eq!(
        condition(exchange.on_keys_found(&context, found)),
        malformed
    );
}

#[test]
fn a_final_message_cannot_come_first() {
    let context = context(None);
    let (_, outcome) = begin(SaslMechanism::ScramSha1, &context, b"c=biws,r=abc,p=AAAA");
    assert_eq!(condition(outcome), SaslCondition::MalformedRequest);
}

#[test]
fn unknown_user_costs_the_same_work_as_a_known_one_by_rfc_6120_s6_5_10() {
    let context = context(Some(tls()));
    let cost = |name: &str| work::of(|| plain(&context, &format!("\0{name}\0wrong")));
    let (known, outcome) = cost("juliet");
    assert_eq!(condition(outcome), SaslCondition::NotAuthorized);
    for name in ["romeo", "a b", "\u{7}"] {
        let (unknown, outcome) = cost(name);
        assert_eq!(condition(outcome), SaslCondition::NotAuthorized, "{name:?}");
        assert_eq!(unknown, known, "{name:?}");
    }
    let scram_cost = |name: &str| {
        let client = Client::new(ScramHash::Sha1, name, "wrong");
        let (mut exchange, outcome) = begin(
            SaslMechanism::ScramSha1,
            &context,
            client.first().as_bytes(),
        );
        let message = client.last(&challenge(outcome)).unwrap().message;
        work::of(|| condition(exchange.receive(&context, message.as_bytes())))
    };
    assert_eq!(scram_cost("juliet"), scram_cost("romeo"));
    assert_eq!(scram_cost("juliet"), scram_cost("a b"));
}

#[test]
fn debug_output_contains_no_secrets() {
    let context = context(Some(tls()));
    let mut exchange = SaslExchange::new(SaslMechanism::Plain, SaslEntropy([9; 24]));
    let outcome = exchange.receive(&context, b"\0juliet\0pencil");
    assert!(!format!("{exchange:?} {outcome:?}").contains("pencil"));
    let request = crate::LoginRequest::Response(b"\0juliet\0pencil".to_vec());
    assert_eq!(format!("{request:?}"), "Response");
}

proptest! {
    #[test]
    fn no_messages_break_an_exchange(
        mechanism in prop::sample::select(SaslMechanism::ALL.to_vec()),
        messages in prop::collection::vec("[nyp,=racm0-9@\0\u{e4}]{0,40}", 1..4),
    ) {
        let context = context(Some(certified(&["juliet@localhost"])));
        let mut exchange = SaslExchange::new(mechanism, SaslEntropy([9; 24]));
        for message in messages {
            let outcome = exchange.receive(&context, message.as_bytes());
            if let SaslStepOutcome::FindKeys(wanted) = outcome {
                let hash = wanted.hash.unwrap_or(ScramHash::Sha256);
                let keys = cheap_credentials().keys(hash).clone();
                drop(exchange.on_keys_found(&context, ScramKeyLookupResult { keys, hash, account_exists: true }));
            }
        }
    }
}

/// Credentials derived with a single iteration, for speed.
fn cheap_credentials() -> rookery_storage::ScramCredentials {
    let salts = crate::ScramSalts {
        sha1: [1; 16],
        sha256: [2; 16],
        sha512: [3; 16],
    };
    crate::derive(PASSWORD, 1, &salts).unwrap()
}
