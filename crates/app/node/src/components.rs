//! Loads the configured external components (XEP-0114) and their secrets.

use std::collections::BTreeMap;

use rookery_component::{
    ComponentDefinition, ComponentRegistry, ComponentRosterAccess, ComponentSecret,
};
use rookery_extension::{ComponentPrivileges, VirtualHosts};
use rookery_stanza::{BareJid, Jid, MessageType, Stanza};
use rookery_telemetry::MetricRegistry;
use zeroize::Zeroizing;

use crate::error::NodeError;
use rookery_config::text;
use rookery_config::{ComponentConfig, MIN_SECRET_LENGTH, RookeryConfig};

/// Loads the configured components, initially disconnected.
pub(crate) fn load(
    config: &RookeryConfig,
    hosts: &VirtualHosts,
    registry: &MetricRegistry,
) -> Result<ComponentRegistry, NodeError> {
    let limits = &config.listener.component;
    let components = credentials(config)?
        .into_iter()
        .map(|component| ComponentDefinition {
            greeting: privilege_messages(&component.name, hosts),
            ..component
        });
    Ok(ComponentRegistry::new(components, limits, registry))
}

/// The domains of the components.
pub(crate) fn domains(config: &RookeryConfig) -> Vec<String> {
    config.component.iter().filter_map(name).collect()
}

/// The domains of the components that have a permission.
pub(crate) fn domains_with(
    config: &RookeryConfig,
    is_allowed: fn(&ComponentConfig) -> bool,
) -> Vec<String> {
    config
        .component
        .iter()
        .filter(|it| is_allowed(it))
        .filter_map(name)
        .collect()
}

/// The components that may upload in their own names, with their quotas in bytes.
pub(crate) fn upload_quotas(config: &RookeryConfig) -> impl Iterator<Item = (BareJid, u64)> {
    let allowed = config.component.iter().filter(|it| it.upload_bytes > 0);
    allowed.filter_map(|it| Some((BareJid::parse(&it.name).ok()?, it.upload_bytes)))
}

/// The privileges of components (XEP-0356), by domain.
pub(crate) fn privileges(config: &RookeryConfig) -> BTreeMap<String, ComponentPrivileges> {
    let privileges = config.component.iter().filter_map(|component| {
        let privileges = ComponentPrivileges {
            reads_rosters: component.rosters != ComponentRosterAccess::None,
            changes_rosters: component.rosters == ComponentRosterAccess::Both,
            sends_messages: component.messages,
            iq_namespaces: component.requests.clone(),
            uploads: component.upload_bytes > 0,
        };
        Some((name(component)?, privileges)).filter(|(_, it)| it.grants_any())
    });
    privileges.collect()
}

/// The messages in which each host advertises the component's privileges (XEP-0356 §3.2).
pub(crate) fn privilege_messages(component: &str, hosts: &VirtualHosts) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    for host in hosts.iter() {
        let (Some(privileges), Ok(to)) = (host.privileged.get(component), Jid::parse(component))
        else {
            continue;
        };
        let permissions = privileges.to_element();
        if permissions.children().next().is_none() {
            continue;
        }
        let message = Stanza::message(MessageType::Normal).with_id("privilege");
        let message = message.with_from(host.jid.to_jid()).with_to(to);
        let mut written = Vec::new();
        message.with_payload(permissions).write(&mut written);
        messages.push(written);
    }
    messages
}

/// Applies the secrets of a reloaded configuration. The caller has validated them.
pub(crate) fn change_secrets(components: &ComponentRegistry, config: &RookeryConfig) {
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
pub fn check(config: &RookeryConfig) -> Result<(), NodeError> {
    credentials(config).map(drop)
}

fn name(component: &ComponentConfig) -> Option<String> {
    let jid = BareJid::parse(&component.name).ok()?;
    Some(jid.domain().to_owned())
}

fn credentials(config: &RookeryConfig) -> Result<Vec<ComponentDefinition>, NodeError> {
    let named = |(index, component)| {
        let name = name(component)?;
        Some(secret(index, component).map(|secret| ComponentDefinition {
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

fn secret(index: usize, component: &ComponentConfig) -> Result<ComponentSecret, NodeError> {
    let Some(path) = &component.secret_file else {
        return Ok(ComponentSecret::new(&component.secret));
    };
    let unusable = |what: String| NodeError::ComponentSecret {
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
    Ok(ComponentSecret::new(secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_file(text: &str) -> (RookeryConfig, tempfile::NamedTempFile) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let config = RookeryConfig {
            component: vec![ComponentConfig {
                name: "Irc.Example.org".to_owned(),
                secret_file: Some(file.path().to_owned()),
                ..ComponentConfig::default()
            }],
            ..RookeryConfig::default()
        };
        (config, file)
    }

    #[test]
    fn a_secret_stands_in_a_file_with_whatever_an_editor_puts_around_it() {
        for saved in ["correct horse\n", "\u{feff}correct horse\r\n"] {
            let (config, _file) = with_file(saved);
            let right = ComponentDefinition {
                name: "irc.example.org".to_owned(),
                secret: ComponentSecret::new("correct horse"),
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
