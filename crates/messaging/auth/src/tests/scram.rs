//! Tests of SCRAM with the standards' examples and with tampered messages.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use rookery_storage::{ScramHash, ScramKeys};

use super::client::Client;
use super::{PASSWORD, SCRAM, context, credentials, tls};
use crate::password::{ScramSalts, derive};
use crate::scram::hash::work;
use crate::scram::{ScramAwaitingKeys, ScramAwaitingProof, ScramChannelBindingInputs, ScramError};

const CLEAR: ScramChannelBindingInputs<'static> = ScramChannelBindingInputs {
    plus: false,
    plus_offered: false,
    tls: None,
};

/// Derives the SCRAM keys of the test password, with the base64 salt and iteration count of a standard's example.
fn example_keys(hash: ScramHash, salt: &str, iterations: u32) -> ScramKeys {
    let salt = STANDARD.decode(salt).unwrap();
    let salted = crate::scram::hash::hi(hash, PASSWORD.as_bytes(), &salt, iterations);
    let client_key = crate::scram::hash::hmac(hash, &salted, b"Client Key");
    ScramKeys {
        stored_key: crate::scram::hash::h(hash, &client_key),
        server_key: crate::scram::hash::hmac(hash, &salted, b"Server Key"),
        salt,
        iterations,
    }
}

fn challenge(
    hash: ScramHash,
    channel: &ScramChannelBindingInputs<'_>,
    client: &Client,
) -> (ScramAwaitingProof, Vec<u8>) {
    let server = ScramAwaitingKeys::new(hash, channel, client.first().as_bytes()).unwrap();
    server.answer(
        credentials().keys(hash).clone(),
        true,
        "3rfcNHYJY1ZVvWVs7j",
        None,
    )
}

/// An example SCRAM exchange from a standard.
struct ScramExample {
    hash: ScramHash,
    client_first: &'static str,
    nonce: &'static str,
    salt: &'static str,
    server_first: &'static str,
    client_final: &'static str,
    server_final: &'static str,
}

fn assert_example(example: &ScramExample) {
    let server =
        ScramAwaitingKeys::new(example.hash, &CLEAR, example.client_first.as_bytes()).unwrap();
    assert_eq!(server.username(), "user");
    let keys = example_keys(example.hash, example.salt, 4096);
    let (server, message) = server.answer(keys, true, example.nonce, None);
    assert_eq!(String::from_utf8(message).unwrap(), example.server_first);
    let message = server.finish(example.client_final.as_bytes()).unwrap();
    assert_eq!(String::from_utf8(message).unwrap(), example.server_final);
}

#[test]
fn the_example_of_rfc_5802_s5() {
    assert_example(&ScramExample {
        hash: ScramHash::Sha1,
        client_first: "n,,n=user,r=fyko+d2lbbFgONRv9qkxdawL",
        nonce: "3rfcNHYJY1ZVvWVs7j",
        salt: "QSXCR+Q6sek8bf92",
        server_first: "r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096",
        client_final: "c=biws,r=fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j,\
                       p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts=",
        server_final: "v=rmF9pqV8S7suAoZWja4dJRkFsKQ=",
    });
}

#[test]
fn the_example_of_rfc_7677_s3() {
    assert_example(&ScramExample {
        hash: ScramHash::Sha256,
        client_first: "n,,n=user,r=rOprNGfwEbeRWgbNEkqO",
        nonce: "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
        salt: "W22ZaJ0SNY7soEsUEjb6gQ==",
        server_first: "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                       s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096",
        client_final: "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                       p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        server_final: "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
    });
}

/// The server's part of the full example in XEP-0474. The client's reply cannot be replayed, because its channel
/// binding data is shorter than a real session's.
#[test]
fn the_first_messages_of_the_example_of_xep_0474() {
    let (hash, facts) = (ScramHash::Sha1, tls());
    let channel = ScramChannelBindingInputs {
        plus: true,
        plus_offered: true,
        tls: Some(&facts),
    };
    let first = "p=tls-exporter,,n=user,r=12C4CD5C-E38E-4A98-8F6D-15C38F51CCC6";
    let server = ScramAwaitingKeys::new(hash, &channel, first.as_bytes()).unwrap();
    let keys = example_keys(hash, "QSXCR+Q6sek8bf92", 4096);
    let downgrade_hash = "G6k/rBLDqgOhRRaCuuatSDFkJ08=";
    let nonce = "a09117a6-ac50-4f2f-93f1-93799c2bddf6";
    let (_, message) = server.answer(keys, true, nonce, Some(downgrade_hash));
    assert_eq!(
        String::from_utf8(message).unwrap(),
        "r=12C4CD5C-E38E-4A98-8F6D-15C38F51CCC6a09117a6-ac50-4f2f-93f1-93799c2bddf6,\
         s=QSXCR+Q6sek8bf92,i=4096,h=G6k/rBLDqgOhRRaCuuatSDFkJ08="
    );
}

#[test]
fn independent_client_and_server_authenticate_each_other() {
    let facts = tls();
    for (mechanism, hash) in SCRAM {
        let plus = mechanism.is_plus();
        let channel = ScramChannelBindingInputs {
            plus,
            plus_offered: true,
            tls: Some(&facts),
        };
        for (kind, data) in [
            ("tls-exporter", vec![7; 32]),
            ("tls-server-end-point", vec![8; 32]),
        ] {
            let client = Client::new(hash, "juliet", PASSWORD);
            let client = if plus {
                client.bound(kind, &data)
            } else {
                client
            };
            let (server, message) = challenge(hash, &channel, &client);
            let proven = client.last(&message).unwrap();
            let verifier = server.finish(proven.message.as_bytes()).unwrap();
            assert!(proven.accepts(&verifier), "{mechanism}");
        }
    }
}

#[test]
fn scram_accepts_a_password_with_the_same_saslprep_form() {
    let hash = ScramHash::Sha256;
    let salts = ScramSalts {
        sha1: [1; 16],
        sha256: [2; 16],
        sha512: [3; 16],
    };
    let keys = derive("\u{2168}\u{A0}\u{AA}", 4096, &salts).unwrap().sha256;
    let client = Client::new(hash, "juliet", "IX a");
    let server = ScramAwaitingKeys::new(hash, &CLEAR, client.first().as_bytes()).unwrap();
    let (server, message) = server.answer(keys, true, "n", None);
    server
        .finish(client.last(&message).unwrap().message.as_bytes())
        .unwrap();
}

#[test]
fn a_wrong_password_or_an_unknown_user_is_an_invalid_proof() {
    let hash = ScramHash::Sha256;
    let wrong = Client::new(hash, "juliet", "pencils");
    let (server, message) = challenge(hash, &CLEAR, &wrong);
    let proof = wrong.last(&message).unwrap().message;
    assert_eq!(server.finish(proof.as_bytes()), Err(ScramError::Proof));

    // A login to an unknown account fails even if the client's password matches the keys that the server uses for it.
    let right = Client::new(hash, "juliet", PASSWORD);
    let server = ScramAwaitingKeys::new(hash, &CLEAR, right.first().as_bytes()).unwrap();
    let (server, message) = server.answer(credentials().sha256, false, "nonce", None);
    let proof = right.last(&message).unwrap().message;
    assert_eq!(server.finish(proof.as_bytes()), Err(ScramError::Proof));
}

#[test]
fn an_unknown_user_costs_as_many_hashes_as_a_known_one() {
    let hash = ScramHash::Sha256;
    let wrong = Client::new(hash, "juliet", "pencils");
    let cost = |known| {
        let server = ScramAwaitingKeys::new(hash, &CLEAR, wrong.first().as_bytes()).unwrap();
        let (server, message) = server.answer(credentials().sha256, known, "nonce", None);
        let proof = wrong.last(&message).unwrap().message;
        let (cost, outcome) = work::of(|| server.finish(proof.as_bytes()));
        assert_eq!(outcome, Err(ScramError::Proof));
        cost
    };
    assert_eq!(cost(true), cost(false));
    assert_eq!(cost(true), 2, "the signature and the hash of the key");
}

#[test]
fn gs2_flag_y_is_a_downgrade_if_plus_was_offered_by_rfc_5802_s6() {
    let facts = tls();
    let offered = ScramChannelBindingInputs {
        plus: false,
        plus_offered: true,
        tls: Some(&facts),
    };
    let unseen = ScramAwaitingKeys::new(ScramHash::Sha1, &offered, b"y,,n=juliet,r=abc");
    assert_eq!(unseen.unwrap_err(), ScramError::Downgrade);
    // A client without channel binding is not a downgrade.
    ScramAwaitingKeys::new(ScramHash::Sha1, &offered, b"n,,n=juliet,r=abc").unwrap();
    // The flag `y` is valid if the server offered no `-PLUS` mechanism.
    ScramAwaitingKeys::new(ScramHash::Sha1, &CLEAR, b"y,,n=juliet,r=abc").unwrap();
}

#[test]
fn gs2_flag_must_match_the_mechanism() {
    let facts = tls();
    let refusal = |plus, plus_offered, message: &str| {
        let channel = ScramChannelBindingInputs {
            plus,
            plus_offered,
            tls: Some(&facts),
        };
        ScramAwaitingKeys::new(ScramHash::Sha1, &channel, message.as_bytes()).unwrap_err()
    };
    assert_eq!(refusal(true, true, "n,,n=juliet,r=abc"), ScramError::Flag);
    assert_eq!(
        refusal(true, true, "y,,n=juliet,r=abc"),
        ScramError::Downgrade
    );
    assert_eq!(
        refusal(false, true, "p=tls-exporter,,n=juliet,r=abc"),
        ScramError::Flag
    );
}

#[test]
fn a_binding_that_the_connection_does_not_have_is_refused_by_rfc_5802_s6() {
    let facts = crate::TlsAuthDetails {
        exporter: None,
        ..tls()
    };
    let channel = ScramChannelBindingInputs {
        plus: true,
        plus_offered: true,
        tls: Some(&facts),
    };
    for name in ["tls-unique", "tls-exporter", "TLS-SERVER-END-POINT", "x"] {
        let message = format!("p={name},,n=juliet,r=abc");
        let refused = ScramAwaitingKeys::new(ScramHash::Sha1, &channel, message.as_bytes());
        assert_eq!(
            refused.unwrap_err(),
            ScramError::UnsupportedBinding,
            "{name}"
        );
    }
}

#[test]
fn a_client_that_is_bound_to_another_channel_is_refused() {
    let (facts, hash) = (tls(), ScramHash::Sha256);
    let channel = ScramChannelBindingInputs {
        plus: true,
        plus_offered: true,
        tls: Some(&facts),
    };
    let other = Client::new(hash, "juliet", PASSWORD).bound("tls-exporter", &[6; 32]);
    let (server, message) = challenge(hash, &channel, &other);
    let proof = other.last(&message).unwrap().message;
    assert_eq!(server.finish(proof.as_bytes()), Err(ScramError::Mismatch));
}

#[test]
fn tampered_gs2_header_is_detected() {
    let hash = ScramHash::Sha256;
    // The client sent the channel binding flag `y`. An attacker changes it to `n`, to hide the downgrade from the
    // server.
    let client = Client {
        gs2: "y,,".to_owned(),
        ..Client::new(hash, "juliet", PASSWORD)
    };
    let changed = client.first().replacen('y', "n", 1);
    let server = ScramAwaitingKeys::new(hash, &CLEAR, changed.as_bytes()).unwrap();
    let (server, message) = server.answer(credentials().sha256, true, "nonce", None);
    let proof = client.last(&message).unwrap().message;
    assert_eq!(server.finish(proof.as_bytes()), Err(ScramError::Mismatch));
}

#[test]
fn another_nonce_or_a_replayed_proof_is_refused() {
    let hash = ScramHash::Sha1;
    let client = Client::new(hash, "juliet", PASSWORD);
    let (server, message) = challenge(hash, &CLEAR, &client);
    let proof = client.last(&message).unwrap().message;
    server.finish(proof.as_bytes()).unwrap();

    // Replay: the client nonce is the same, but the server nonce differs.
    let first = ScramAwaitingKeys::new(hash, &CLEAR, client.first().as_bytes()).unwrap();
    let (server, _) = first.answer(credentials().sha1, true, "another", None);
    assert_eq!(server.finish(proof.as_bytes()), Err(ScramError::Nonce));

    // A nonce without the server's part.
    let (server, _) = challenge(hash, &CLEAR, &client);
    let shortened = proof.replace("3rfcNHYJY1ZVvWVs7j", "");
    assert_eq!(server.finish(shortened.as_bytes()), Err(ScramError::Nonce));
}

#[test]
fn a_proof_of_another_length_is_refused() {
    let client = Client::new(ScramHash::Sha256, "juliet", PASSWORD);
    for proof in ["AAAA", &STANDARD.encode([0; 64])] {
        let (server, _) = challenge(ScramHash::Sha256, &CLEAR, &client);
        let nonce = "fyko+d2lbbFgONRv9qkxdawL3rfcNHYJY1ZVvWVs7j";
        let message = format!("c=biws,r={nonce},p={proof}");
        assert_eq!(server.finish(message.as_bytes()), Err(ScramError::Proof));
    }
}

#[test]
fn client_detects_a_tampered_mechanism_list_by_xep_0474() {
    let hash = ScramHash::Sha256;
    let context = context(Some(tls()));
    let whole = "ANONYMOUS\u{1E}PLAIN\u{1E}SCRAM-SHA-1\u{1E}SCRAM-SHA-1-PLUS\u{1E}SCRAM-SHA-256\
                 \u{1E}SCRAM-SHA-256-PLUS\u{1E}SCRAM-SHA-512\u{1E}SCRAM-SHA-512-PLUS\
                 \u{1F}tls-exporter\u{1E}tls-server-end-point";
    let listed = |text: &str| Client {
        listed: Some(text.to_owned()),
        ..Client::new(hash, "juliet", PASSWORD)
    };
    let answer = |client: &Client, downgrade_hash: &str| {
        let server = ScramAwaitingKeys::new(hash, &CLEAR, client.first().as_bytes()).unwrap();
        server.answer(credentials().sha256, true, "nonce", Some(downgrade_hash))
    };
    let real_hash = context.offer.downgrade_hash(hash);

    let client = listed(whole);
    let (server, message) = answer(&client, &real_hash);
    server
        .finish(client.last(&message).unwrap().message.as_bytes())
        .unwrap();

    let shortened = listed(&whole.replace("tls-exporter\u{1E}", ""));
    let (_, message) = answer(&shortened, &real_hash);
    assert!(shortened.last(&message).is_none(), "the client notices");

    // The attacker also forges the downgrade protection hash (XEP-0474) to match the list that the client saw. The
    // login still fails, because the client's proof signs that hash.
    let forged = STANDARD.encode(crate::scram::hash::h(
        hash,
        shortened.listed.as_ref().unwrap().as_bytes(),
    ));
    let (server, message) = answer(&shortened, &real_hash);
    let message = String::from_utf8(message)
        .unwrap()
        .replace(&real_hash, &forged);
    let proof = shortened.last(message.as_bytes()).unwrap().message;
    assert_eq!(server.finish(proof.as_bytes()), Err(ScramError::Proof));
}

proptest! {
    #[test]
    fn any_change_to_the_final_message_is_refused(position in 0usize..200, byte: u8) {
        let client = Client::new(ScramHash::Sha1, "juliet", PASSWORD);
        let server = ScramAwaitingKeys::new(ScramHash::Sha1, &CLEAR, client.first().as_bytes()).unwrap();
        let keys = ScramKeys { iterations: 1, ..example_keys(ScramHash::Sha1, "QSXCR+Q6sek8bf92", 1) };
        let (server, message) = server.answer(keys, true, "nonce", None);
        let right = client.last(&message).unwrap().message.into_bytes();
        let mut changed = right.clone();
        let position = position % changed.len();
        changed[position] = byte;
        prop_assert_eq!(server.finish(&changed).is_ok(), changed == right);
    }
}
