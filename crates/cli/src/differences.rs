//! `rookery config diff`: compares the running settings with the file.

use rookery_admin::{Difference, Request, Response};

use crate::cluster::{NodeAdminClient, OutputFormat};
use crate::exit::CliError;
use crate::user::unexpected;
use rookery_config::RookeryConfig;

pub(crate) fn print(form: OutputFormat, config: &RookeryConfig) -> Result<(), CliError> {
    let mut server = NodeAdminClient::connect(config)?;
    let differences = match server.request(&Request::CompareSettings)? {
        Response::Settings { differences } => differences,
        other => return Err(unexpected(other)),
    };
    form.print(&differences, |differences| text(differences))?;
    if differences.is_empty() {
        return Ok(());
    }
    let pending = differences.iter().filter(|it| it.needs_restart).count();
    Err(CliError::Refused(format!(
        "the running server differs from its file: {} in all, {pending} until it restarts",
        differences.len()
    )))
}

fn text(differences: &[Difference]) -> String {
    if differences.is_empty() {
        return "the running server has the settings of its file\n".to_owned();
    }
    let value = |value: &Option<String>| value.clone().unwrap_or_else(|| "nothing".to_owned());
    let line = |difference: &Difference| {
        let Difference {
            key, running, file, ..
        } = difference;
        let restart = if difference.needs_restart {
            "  (needs a restart)"
        } else {
            ""
        };
        let (running, file) = (value(running), value(file));
        format!("{key}{restart}\n  running  {running}\n  file     {file}\n")
    };
    differences.iter().map(line).collect()
}
