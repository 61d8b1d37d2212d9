//! Runs each target on its corpus of seeds and past findings, and on their prefixes.
#![cfg(test)]

use std::path::PathBuf;
use std::{fs, panic};

use rookery_fuzz::{
    configuration, cpim, data_form, import, jid, negotiation, proxy_header, records, sasl, scanner,
    stanza, stream_management,
};
use rookery_stanza::BareJid;

/// Maximum number of truncated copies of each corpus input that are tested. A connection may break at any byte, but
/// testing every length would take too long.
const MAX_PREFIXES: usize = 64;

fn folder(target: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "corpus", target]
        .iter()
        .collect()
}

/// Runs `check` on the corpus of a target.
fn check_corpus(target: &str, check: fn(&[u8])) {
    let mut seeds: Vec<_> = fs::read_dir(folder(target))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    seeds.sort();
    assert!(!seeds.is_empty(), "{target} has no seeds");
    for seed in seeds {
        let bytes = fs::read(&seed).unwrap();
        let prefixes = (0..bytes.len()).step_by(bytes.len() / MAX_PREFIXES + 1);
        for end in prefixes.chain([bytes.len()]) {
            let tried = panic::catch_unwind(|| check(&bytes[..end]));
            assert!(tried.is_ok(), "the first {end} bytes of {}", seed.display());
        }
    }
}

#[test]
fn scanner_finds_the_same_frames_however_input_is_split() {
    check_corpus("scanner", scanner::check);
}

#[test]
fn accepted_stanzas_survive_a_round_trip() {
    check_corpus("stanza", stanza::check);
}

#[test]
fn accepted_jids_survive_a_round_trip() {
    check_corpus("jid", jid::check);
}

#[test]
fn sasl_never_succeeds_without_a_valid_proof() {
    check_corpus("sasl", sasl::check);
}

/// Guards against a vacuous target: the seeds with valid proofs must succeed.
#[test]
fn sasl_succeeds_with_a_valid_proof() {
    for seed in [
        "scram_sha_1_clear",
        "scram_sha_256_plus",
        "end_point",
        "authzid",
        "plain_prepared",
        "external",
        "directory_plain",
        "directory_local_account",
        "oauthbearer",
    ] {
        let bytes = fs::read(folder("sasl").join(seed)).unwrap();
        let account = sasl::login(&bytes);
        assert_eq!(
            account.as_ref().map(BareJid::as_str),
            Some("juliet@h.example"),
            "{seed}"
        );
    }
}

#[test]
fn streams_that_are_resumed_have_every_stanza_once_and_in_order() {
    check_corpus("stream_management", stream_management::check);
}

#[test]
fn negotiation_steps_never_happen_out_of_order() {
    check_corpus("negotiation", negotiation::check);
}

#[test]
fn configurations_round_trip_or_report_the_error_location() {
    check_corpus("configuration", configuration::check);
}

#[test]
fn records_round_trip_or_are_reported_as_corrupt() {
    check_corpus("records", records::check);
}

#[test]
fn accepted_data_forms_survive_a_round_trip() {
    check_corpus("data_form", data_form::check);
}

#[test]
fn proxy_headers_parse_the_same_however_input_is_split() {
    check_corpus("proxy_header", proxy_header::check);
}

#[test]
fn accepted_cpim_and_pidf_map_to_well_formed_stanzas() {
    check_corpus("cpim", cpim::check);
}

#[test]
fn other_servers_data_is_read_the_same_each_time() {
    check_corpus("import", import::check);
}

/// Guards against a vacuous target: each seed must reach its reader's records.
#[test]
fn import_seeds_are_read_without_damage() {
    for seed in fs::read_dir(folder("import")).unwrap() {
        let path = seed.unwrap().path();
        let sink = import::read(&fs::read(&path).unwrap());
        assert_eq!(sink.report.damage, [], "{}", path.display());
        assert!(
            sink.records.len() + sink.messages.len() > 0,
            "{}",
            path.display()
        );
    }
}
