//! The commands that derive from the definitions of `rookery_admin`'s operations.

use std::ffi::OsStr;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use rookery_admin::fields::{RequestField, RequestFieldKind};
use rookery_admin::{AdminError, AnyOperation, JsonFields};
use rookery_config::RookeryConfig;
use serde_json::Value;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;
use crate::target::AdminRequestTarget;

/// The groups that have only generated commands, with their help texts.
const GROUPS: [(&str, &str); 19] = [
    (
        "abuse",
        "Read reports of spam and abuse, and ban their senders",
    ),
    (
        "auth",
        "Explain a user's login, and link accounts to a directory",
    ),
    ("group", "List and change shared roster groups"),
    (
        "device",
        "List and remove an account's clients and push registrations",
    ),
    (
        "invitation",
        "Create, list and revoke links that create an account",
    ),
    ("name", "List, reserve and release account names"),
    ("session", "List and end sessions, and list failed logins"),
    ("trace", "Follow one account's stanzas"),
    (
        "sender",
        "Slow down or block an account, a host, a client address or a remote domain",
    ),
    ("roster", "Read and change an account's contacts"),
    ("blocklist", "Read and change an account's block list"),
    ("vcard", "Read and replace an account's vCard"),
    ("private", "Read and replace an account's private XML"),
    (
        "message",
        "Send messages, stanzas and announcements, and look up stored messages",
    ),
    ("motd", "Set, show and delete the message of the day"),
    ("pubsub", "List and delete pubsub and PEP nodes"),
    ("file", "List and delete uploaded files"),
    (
        "host",
        "List, add, change, suspend, export and remove hosts",
    ),
    (
        "token",
        "Create, list and revoke tokens for the API and the console",
    ),
];

/// Adds the generated commands to the hand-written ones.
pub(crate) fn add_to(mut root: Command) -> Command {
    // List the groups between `user` and `room`.
    let order = root
        .find_subcommand("user")
        .map_or(0, Command::get_display_order);
    root = root.mut_subcommand("config", |it| it.display_order(order.saturating_sub(2)));
    root = root.mut_subcommand("user", |it| it.display_order(order.saturating_sub(1)));
    for (name, about) in GROUPS {
        let group = Command::new(name).about(about).display_order(order);
        root = root.subcommand(group.subcommand_required(true).arg_required_else_help(true));
    }
    for operation in AnyOperation::all() {
        root = match operation.spec.command {
            Some([name, ""]) => root.subcommand(command(name, operation).display_order(order)),
            Some([group, name]) => {
                root.mut_subcommand(group, |group| group.subcommand(command(name, operation)))
            }
            None => root,
        };
    }
    root
}

/// Required fields become arguments, and the others options. If no field is required, the first one is an optional
/// argument.
fn command(name: &'static str, operation: AnyOperation) -> Command {
    let request = operation.describe();
    let has_required = request.fields.iter().any(|it| it.is_required);
    let arguments =
        request.fields.iter().enumerate().map(|(index, field)| {
            argument(field, field.is_required || index == 0 && !has_required)
        });
    let summary = request.summary.trim_end_matches('.').to_owned();
    Command::new(name)
        .about(summary)
        .long_about(request.description.clone())
        .args(arguments)
}

fn argument(field: &RequestField, is_positional: bool) -> Arg {
    let help = field.description.trim_end_matches('.').to_owned();
    let mut argument = Arg::new(field.name.clone())
        .help(help)
        .required(field.is_required);
    if !is_positional {
        argument = argument.long(field.name.replace('_', "-"));
    }
    if field.name == "confirmed" {
        argument = argument.visible_alias("yes");
    }
    match field.kind {
        RequestFieldKind::Switch => argument.action(ArgAction::SetTrue),
        RequestFieldKind::Pem => argument.value_name("FILE"),
        RequestFieldKind::List => argument
            .action(ArgAction::Append)
            .value_name(field.name.to_uppercase()),
        _ => argument.value_name(field.name.to_uppercase()),
    }
}

/// Finds the operation that a command line names, unless its command is hand-written.
pub(crate) fn find(root: &ArgMatches) -> Option<(AnyOperation, &ArgMatches)> {
    let (group, matches) = root.subcommand()?;
    let (name, matches) = matches.subcommand().unwrap_or(("", matches));
    let operation = AnyOperation::all().find(|it| it.spec.command == Some([group, name]))?;
    Some((operation, matches))
}

/// Runs an operation, and prints its answer. Fetches all pages, unless the command has `--limit`.
pub(crate) fn execute(
    operation: AnyOperation,
    matches: &ArgMatches,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let known = operation.describe().fields;
    // An unused switch is left out, because a server of the previous version may not know it.
    let given = known
        .iter()
        .filter(|it| matches.value_source(&it.name) == Some(ValueSource::CommandLine));
    let pairs = given.flat_map(|field| {
        let texts = matches.get_raw(&field.name).into_iter().flatten();
        texts.map(|text| Ok((field.name.clone(), field_text(field, text)?)))
    });
    let pairs = pairs.collect::<Result<Vec<_>, CliError>>()?;
    let mut request = operation.fields_from_text(pairs)?;
    let is_limited = request.contains_key("limit");
    let mut target = AdminRequestTarget::open(config)?;
    let mut answer = target.request(operation, request.clone())?;
    while let Some(next) = answer.get("next").filter(|_| !is_limited).cloned() {
        request.insert("after".to_owned(), next);
        match target.request(operation, request.clone()) {
            Ok(page) => merge(&mut answer, page),
            Err(error) => {
                // An unfinished erasure shows its counts, not the line that reports success.
                let mut spec = operation.spec;
                spec.message = spec.message.filter(|_| !request.contains_key("erase"));
                format.print_answer(&spec, &request, &answer)?;
                return Err(error);
            }
        }
    }
    format.print_answer(&operation.spec, &request, &answer)?;
    for warning in answer
        .get("warnings")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
    {
        output::print_error(&format!(
            "warning: {}",
            rookery_admin::fields::to_text(warning)
        ));
    }
    if let Some(code) = answer.get("confirm").and_then(Value::as_str) {
        output::print_error(&format!(
            "nothing was changed. To do this, add --confirm {code}"
        ));
    }
    if answer.contains_key("failures") {
        let problem = "the work listed under failures is not done; the command can be repeated";
        return Err(CliError::Partial(problem.to_owned()));
    }
    if let Some(obstacle) = answer.get("obstacle") {
        return Err(AdminError::refused(rookery_admin::fields::to_text(obstacle)).into());
    }
    let Some(nodes) = answer.get("missing_nodes") else {
        return Ok(());
    };
    output::print_error("the list is incomplete");
    Err(CliError::Partial(format!(
        "these nodes did not answer: {}",
        rookery_admin::fields::to_text(nodes)
    )))
}

/// The value of an argument, or the text of the file that it names.
fn field_text(field: &RequestField, argument: &OsStr) -> Result<String, CliError> {
    if field.name == "password" && argument == "-" {
        return crate::password::existing_password();
    }
    if field.kind != RequestFieldKind::Pem {
        return Ok(argument.to_string_lossy().into_owned());
    }
    // The argument is not quoted, because it may be the key itself.
    let invalid = |problem: String| AdminError::invalid(&field.name, problem);
    let bytes = std::fs::read(argument)
        .map_err(|error| invalid(format!("cannot read this file: {error}")))?;
    Ok(rookery_config::text::decode(&bytes, None)
        .map_err(|_| invalid("must be a text file in PEM".to_owned()))?)
}

/// Adds a page to the earlier ones: joins the lists, and adds up the counts.
fn merge(all: &mut JsonFields, page: JsonFields) {
    all.shift_remove("next");
    for (name, value) in page {
        match (all.get_mut(&name), value) {
            (Some(_), _) if name == "missing_nodes" => {}
            (Some(Value::Array(items)), Value::Array(more)) => items.extend(more),
            (Some(Value::Number(count)), Value::Number(more)) => {
                *count =
                    (count.as_u64().unwrap_or_default() + more.as_u64().unwrap_or_default()).into();
            }
            (_, value) => drop(all.insert(name, value)),
        }
    }
}
