//! Loads the configured external components (XEP-0114) and their secrets.

use std::collections::BTreeMap;

use rookery_component::{Components, Credentials, RosterAccess, Secret};
use rookery_delivery::Service;
use rookery_extension::{Hosts, Privileges};
use rookery_stanza::{BareJid, Jid, MessageType, Stanza};
use rookery_telemetry::Registry;
use zeroize::Zeroizing;

use crate::error::StartError;
use rookery_config::text;
use rookery_config::{Component, Config, MIN_SECRET_LENGTH};

/// Loads the configured components, initially disconnected.
pub(crate) fn load(
    config: &Config,
    hosts: &Hosts,
    registry: &Registry,
) -> Result<Components, StartError> {
    let limits = &config.listener.component;
    let components = credentials(config)?
        .into_iter()
        .map(|component| Credentials {
            greeting: greeting(&component.name, hosts),
            ..component
        });
    Ok(Components::new(components, limits, registry))
}

/// All service domains: those of components and of the given services.
pub(crate) fn domains(config: &Config, services: [&dyn Service; 4]) -> Vec<String> {
    let components = config.component.iter().filter_map(name);
    let others = services.iter().flat_map(|service| service.domains());
    components.chain(others).collect()
}

/// The privileges of components (XEP-0356), by domain.
pub(crate) fn privileges(config: &Config) -> BTreeMap<String, Privileges> {
    let privileges = config.component.iter().filter_map(|component| {
        let privileges = Privileges {
            reads_rosters: component.rosters != RosterAccess::None,
            changes_rosters: component.rosters == RosterAccess::Both,
            sends_messages: component.messages,
            requests: component.requests.clone(),
        };
        Some((name(component)?, privileges)).filter(|(_, it)| it.is_some())
    });
    privileges.collect()
}

/// The messages in which each host advertises the component's privileges (XEP-0356 §3.2).
fn greeting(component: &str, hosts: &Hosts) -> Vec<u8> {
    let mut written = Vec::new();
    for host in hosts.iter() {
        let (Some(privileges), Ok(to)) = (host.privileged.get(component), Jid::parse(component))
        else {
            continue;
        };
        let message = Stanza::message(MessageType::Normal).with_id("privilege");
        let message = message.with_from(host.jid.to_jid()).with_to(to);
        message
            .with_payload(privileges.to_element())
            .write(&mut written);
    }
    written
}

/// Applies the secrets of a reloaded configuration. The caller has validated them.
pub(crate) fn change_secrets(components: &Components, config: &Config) {
    match credentials(config) {
        Ok(credentials) => {
            let changed = components.change_secrets(credentials);
            if changed > 0 {
                tracing::info!(changed, "component secrets updated");
            }
        }
        Err(error) => {
            tracing::error!(%error, "cannot reload the component secrets; keeping the current ones");
        }
    }
}

/// Checks that the secrets can be read.
///
/// # Errors
/// The first secret that cannot be used.
pub fn check(config: &Config) -> Result<(), StartError> {
    credentials(config).map(drop)
}

fn name(component: &Component) -> Option<String> {
    let jid = BareJid::parse(&component.name).ok()?;
    Some(jid.domain().to_owned())
}

fn credentials(config: &Config) -> Result<Vec<Credentials>, StartError> {
    let named = |(index, component)| {
        let name = name(component)?;
        Some(secret(index, component).map(|secret| Credentials {
            name,
            secret,
            greeting: Vec::new(),
        }))
    };
    config
        .component
        .iter()
        .enumerate()
        .filter_map(named)
        .collect()
}

fn secret(index: usize, component: &Component) -> Result<Secret, StartError> {
    let Some(path) = &component.secret_file else {
        return Ok(Secret::new(&component.secret));
    };
    let unusable = |what: String| StartError::ComponentSecret {
        index,
        path: path.clone(),
        what,
    };
    let bytes = std::fs::read(path).map(Zeroizing::new);
    let bytes = bytes.map_err(|error| unusable(format!("cannot be read: {error}")))?;
    let text = text::decode(&bytes, None).map(Zeroizing::new);
    let text = text.map_err(|error| unusable(format!("cannot be read: {error}")))?;
    let secret = text.trim();
    if secret.chars().count() < MIN_SECRET_LENGTH {
        return Err(unusable(format!(
            "must hold at least {MIN_SECRET_LENGTH} characters"
        )));
    }
    Ok(Secret::new(secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_file(text: &str) -> (Config, tempfile::NamedTempFile) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let config = Config {
            component: vec![Component {
                name: "Irc.Example.org".to_owned(),
                secret_file: Some(file.path().to_owned()),
                ..Component::default()
            }],
            ..Config::default()
        };
        (config, file)
    }

    #[test]
    fn a_secret_stands_in_a_file_with_whatever_an_editor_puts_around_it() {
        for saved in ["correct horse\n", "\u{feff}correct horse\r\n"] {
            let (config, _file) = with_file(saved);
            let right = Credentials {
                name: "irc.example.org".to_owned(),
                secret: Secret::new("correct horse"),
                greeting: Vec::new(),
            };
            assert_eq!(credentials(&config).unwrap(), [right], "{saved:?}");
        }
    }

    #[test]
    fn a_file_without_a_secret_is_named_with_its_key() {
        let (config, file) = with_file("\n");
        let error = check(&config).unwrap_err().to_string();
        let path = file.path().display();
        assert_eq!(
            error,
            format!("component.0.secret_file: {path} must hold at least 8 characters")
        );
        drop(file);
        let error = check(&config).unwrap_err().to_string();
        assert!(error.contains("cannot be read"), "{error}");
    }
}
