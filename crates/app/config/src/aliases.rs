//! The former names of renamed settings, which files, environment variables and Helm values may still use.

/// The path of each renamed setting, and its former name in the same section.
const ALIASES: [(&str, &str); 8] = [
    ("archive.max_offline_days", "max_owed_days"),
    ("features.push.include_body", "tell_body"),
    ("features.push.include_sender", "tell_sender"),
    ("muc.max_affiliations", "most_affiliations"),
    ("muc.max_occupants", "most_occupants"),
    ("router.active_client_seconds", "attention_seconds"),
    ("router.cross_thread_bytes", "waiting_parcel_bytes"),
    ("store.redis.retry_timeout_ms", "patience_ms"),
];

/// The former name of the setting at `path`, if it has one.
pub(crate) fn of(path: &str) -> Option<&'static str> {
    let alias = ALIASES.iter().find(|(current, _)| *current == path);
    alias.map(|(_, former)| *former)
}

#[cfg(test)]
mod tests {
    use crate::{ConfigKeys, ConfigValueKind, parse};

    use super::*;

    #[test]
    fn an_alias_sets_the_same_value_as_the_current_name() {
        let keys = ConfigKeys::new();
        let default = parse("file", "", &[]).unwrap();
        for (path, alias) in ALIASES {
            let key = keys.keys().find(|key| key.path == path).unwrap();
            let (section, name) = path.rsplit_once('.').unwrap();
            let value = match key.kind {
                ConfigValueKind::Boolean => "true",
                _ => "12345678",
            };
            let file = |name| parse("file", &format!("[{section}]\n{name} = {value}"), &[]);
            let expected = file(name).unwrap();
            assert_ne!(expected, default, "{path}");
            assert_eq!(file(alias).unwrap(), expected, "{alias}");

            let variable = format!("ROOKERY_{section}_{alias}").replace('.', "_");
            let variables = [(variable.to_uppercase(), value.to_owned())];
            assert_eq!(parse("file", "", &variables).unwrap(), expected, "{alias}");
        }
    }

    #[test]
    fn setting_both_names_is_refused() {
        let both = "[muc]\nmost_occupants = 5\nmax_occupants = 6";
        let problems = parse("file", both, &[]).unwrap_err().to_string();
        assert!(problems.contains("remove most_occupants"), "{problems}");

        let names = ["ROOKERY_MUC_MAX_OCCUPANTS", "ROOKERY_MUC_MOST_OCCUPANTS"];
        let variables = names.map(|name| (name.to_owned(), "5".to_owned()));
        let problems = parse("file", "", &variables).unwrap_err().to_string();
        assert!(problems.contains("remove most_occupants"), "{problems}");
    }

    #[test]
    fn a_variable_overrides_an_alias_in_the_file() {
        let variables = [("ROOKERY_MUC_MAX_OCCUPANTS".to_owned(), "7".to_owned())];
        let config = parse("file", "[muc]\nmost_occupants = 5", &variables).unwrap();
        assert_eq!(config.muc.max_occupants, 7);
    }

    #[test]
    fn an_invalid_value_is_reported_at_the_line_of_the_alias() {
        let problems = parse("file", "[muc]\n\nmost_occupants = 0", &[]).unwrap_err();
        assert!(problems.to_string().starts_with("file:3"), "{problems}");
    }
}
