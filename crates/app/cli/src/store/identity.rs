//! `rookery store adopt` and `rookery store rotate-token-key`.

use rookery_config::{RookeryConfig, StoreKind};
use rookery_node::{DataDirectory, KeyStore, NodeError, StoreKindMark};

use super::{parts, prepare_as_owner, with_keys};
use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::output;

pub(super) fn adopt(
    config: &RookeryConfig,
    is_confirmed: bool,
    may_lose_keys: bool,
    format: OutputFormat,
) -> Result<(), CliError> {
    if config.store.kind == StoreKind::Embedded {
        return adopt_embedded(config, is_confirmed, format);
    }
    confirm(
        is_confirmed,
        "This accepts the store as it is, even if it is empty, outdated or only partly restored. The nodes of this \
         configuration form a new cluster on it. Any other cluster that owned it can no longer use it.",
    )?;
    let directory = prepare_as_owner(config)?;
    let adopt = with_keys(config, &directory, async |keys| {
        keys.adopt(may_lose_keys).await
    });
    rookery_node::control_runtime(config)?.block_on(Box::pin(adopt))?;
    format.print_done("the store is adopted; nodes that wait for it start within seconds")
}

/// Accepts an embedded store that has lost a part, or whose `data_dir` was last used with a shared store.
fn adopt_embedded(
    config: &RookeryConfig,
    is_confirmed: bool,
    format: OutputFormat,
) -> Result<(), CliError> {
    DataDirectory::switch_to_owner(&config.data_dir)?;
    let directory = DataDirectory::at(&config.data_dir);
    let (mark, parts) = (StoreKindMark::new(config, &directory), parts(config));
    let (is_left, is_whole) = (mark.left_for()?.is_some(), parts.check().is_ok());
    if !is_left && is_whole {
        let what = "the embedded store is whole and current, and needs no adoption";
        return Err(CliError::Refused(what.to_owned()));
    }
    confirm(
        is_confirmed,
        if is_left {
            "This accepts the embedded store as it is, even if it is empty, or has old passwords and deleted \
             accounts. The accounts and messages in PostgreSQL or Redis are not copied to it."
        } else {
            "This accepts the embedded store without the part that it has lost, and discards unreadable messages."
        },
    )?;
    if !is_whole {
        directory.messages()?;
        for loss in parts.accept_losses().map_err(NodeError::from)?.losses {
            output::print_error(loss.to_string().trim_end());
        }
    }
    mark.accept()?;
    format.print_done("the embedded store is adopted")
}

pub(super) fn rotate_token_key(
    config: &RookeryConfig,
    is_confirmed: bool,
    format: OutputFormat,
) -> Result<(), CliError> {
    confirm(
        is_confirmed,
        "This invalidates all login tokens, console sessions and unused upload slots. Clients must log in with \
         their passwords once. Connected clients and upload links are not affected.",
    )?;
    let directory = prepare_as_owner(config)?;
    rookery_node::control_runtime(config)?.block_on(Box::pin(async {
        if config.store.kind == StoreKind::Embedded {
            // Otherwise a lost secret would be generated anew.
            parts(config).check().map_err(NodeError::from)?;
            let keys = KeyStore::new(config, &directory, None)?;
            return Ok(keys.rotate_token_key().await?);
        }
        with_keys(config, &directory, KeyStore::rotate_token_key).await
    }))?;
    format.print_done("the token key is replaced; running nodes use it within seconds")
}

fn confirm(is_confirmed: bool, effect: &str) -> Result<(), CliError> {
    let lines = [effect, "To confirm, add --yes"].map(str::to_owned);
    let refusal = CliError::RefusedWithDetails(lines.to_vec());
    is_confirmed.then_some(()).ok_or(refusal)
}
