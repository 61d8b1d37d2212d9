//! Connects the web console to the node's configuration schema, process metrics and tasks.

use rookery_admin::AdminOperations;
use rookery_admin::console::{self, ConsoleState, OptionChoice, OptionField, OptionKind};
use rookery_config::{ConfigKey, ConfigKeys, ConfigValueKind};
use rookery_lifecycle::TaskScope;
use rookery_telemetry::MetricRegistry;

pub(crate) fn state(registry: &MetricRegistry) -> ConsoleState {
    ConsoleState::new(registry, rookery_web::process::render, || {
        ConfigKeys::new().keys().filter_map(host_option).collect()
    })
}

pub(crate) fn start(operations: &AdminOperations, scope: &TaskScope) {
    if let Err(error) = scope.spawn("console", console::run_tasks(operations.clone())) {
        tracing::error!(%error, "this node's console has no charts and runs no jobs");
    }
}

fn host_option(key: &ConfigKey) -> Option<OptionField> {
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
        name: key.path.strip_prefix("host.")?.to_owned(),
        help,
        kind,
        choices,
        ..OptionField::default()
    })
}
