//! Connects the web console to the node's configuration schema, process metrics and tasks.

use rookery_admin::AdminOperations;
use rookery_admin::console::{self, ConsoleState, OptionChoice, OptionField, OptionKind};
use rookery_config::{ConfigKey, ConfigKeys, ConfigValueKind, HostOptions};
use rookery_lifecycle::TaskScope;
use rookery_telemetry::MetricRegistry;

pub(crate) fn state(registry: &MetricRegistry) -> ConsoleState {
    ConsoleState::new(registry, rookery_web::process::render, || {
        let new_host = HostOptions::default().to_section("example.org");
        let defaults = new_host.map(|it| HostOptions::of(&it)).unwrap_or_default();
        ConfigKeys::new()
            .keys()
            .filter_map(|key| host_option(key, &defaults))
            .collect()
    })
}

pub(crate) fn start(operations: &AdminOperations, scope: &TaskScope) {
    if let Err(error) = scope.spawn("console", console::run_tasks(operations.clone())) {
        tracing::error!(%error, "this node's console has no charts and runs no jobs");
    }
}

fn host_option(key: &ConfigKey, defaults: &HostOptions) -> Option<OptionField> {
    let (name, default) = defaults.0.get_key_value(key.path.strip_prefix("host.")?)?;
    let mut help = key.description.clone();
    let (kind, mut choices) = match &key.kind {
        ConfigValueKind::Boolean if key.default.is_null() => (
            OptionKind::Choice,
            vec![
                OptionChoice::new("true", "On"),
                OptionChoice::new("false", "Off"),
            ],
        ),
        ConfigValueKind::Boolean => (OptionKind::Switch, Vec::new()),
        ConfigValueKind::Choice(values) => {
            let choices = values.iter().map(|it| OptionChoice::new(it, it));
            (OptionKind::Choice, choices.collect())
        }
        ConfigValueKind::Integer => (OptionKind::Number, Vec::new()),
        _ if key.name.contains("secret") => (OptionKind::Secret, Vec::new()),
        ConfigValueKind::Text => (OptionKind::Text, Vec::new()),
        ConfigValueKind::List(_) => {
            help.push_str(" Separate items with commas.");
            (OptionKind::Text, Vec::new())
        }
    };
    if kind == OptionKind::Choice && key.default.is_null() {
        choices.insert(0, OptionChoice::new("", "Server default"));
    }
    Some(OptionField {
        name: name.clone(),
        values: vec![default.clone()],
        help,
        kind,
        choices,
        ..OptionField::default()
    })
}
