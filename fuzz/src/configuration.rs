//! Fuzz target for configuration files. A file must yield either settings that survive a round trip, or errors that
//! each name their location.
//!
//! Environment variables follow the file as `NAME=value`, each preceded by a NUL.

use rookery_config::{self as config, RookeryConfig, SettingOrigin};

/// Parses the fuzzer's input as a configuration file, and panics if a property of this target is violated.
pub fn check(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let mut texts = text.split('\0');
    let file = texts.next().unwrap_or_default();
    let variables: Vec<_> = texts
        .filter_map(|variable| variable.split_once('='))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    match config::parse("r.toml", file, &variables) {
        Ok(config) => check_settings(&config),
        Err(problems) => {
            assert!(!problems.0.is_empty(), "rejected without an error");
            for problem in &problems.0 {
                let has_place = problem.origin != SettingOrigin::Default || !problem.key.is_empty();
                assert!(has_place && !problem.text.is_empty(), "{problem}");
            }
        }
    }
}

fn check_settings(config: &RookeryConfig) {
    let written = toml::to_string(config);
    assert!(written.is_ok(), "{written:?}");
    let read = config::parse("r.toml", &written.unwrap_or_default(), &[]);
    assert_eq!(read.as_ref(), Ok(config), "changed in a round trip");
}
