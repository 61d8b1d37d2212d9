//! The part of a ban that concerns the banned accounts themselves: logins, invitations and sent contact requests.

use rookery_auth::StoredInvitation;
use rookery_stanza::{BareJid, PresenceType, Stanza};
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite, WriteFencingToken};

use super::ban::{BanOutcome, BanRun};
use crate::operations::bans::BanUser;
use crate::operations::prelude::*;

/// Number of stanzas that one session sends, so that it finishes within its timeout.
pub(super) const STANZAS_PER_SESSION: usize = 50;

/// Bans an account permanently, revokes its invitations, and ends its sessions.
pub(super) async fn ban(run: &BanRun<'_>, account: BareJid) -> AdminResult<BanOutcome> {
    let (cx, kind, mut outcome) = (run.cx, StoredInvitation::KIND, BanOutcome::default());
    let ban = cx.accounts.status(&account).await?.ban;
    outcome.bans = ban.is_none_or(|it| it.until.is_some()).into();
    outcome.invitations = cx.data.store.read_data(&account, kind, None).await?.len();
    if run.is_preview {
        return Ok(outcome);
    }
    if outcome.bans > 0 {
        BanUser::permanent(&account, run.reason).run(cx).await?;
        tracing::info!(actor = %cx.caller, %account, "banned a sender of spam or abuse");
    }
    if outcome.invitations > 0 {
        let update = AccountRecordUpdate {
            account: account.clone(),
            writes: vec![AccountRecordWrite::Clear { kind }],
            limit: u64::MAX,
        };
        cx.data
            .store
            .update_data(update, WriteFencingToken::NONE)
            .await?;
    }
    // An interrupted ban may have left sessions, and the home has the invitations in memory.
    if outcome.bans == 0 || outcome.invitations > 0 {
        cx.end_sessions(&account).await?;
    }
    Ok(outcome)
}

/// Cancels an account's unanswered contact requests, at local and remote recipients (RFC 6121 §3.3).
pub(super) async fn cancel_requests(run: &BanRun<'_>, account: BareJid) -> AdminResult<BanOutcome> {
    let (cx, mut outcome) = (run.cx, BanOutcome::default());
    let contacts = requested(cx, &account).await?;
    outcome.contact_requests = contacts.len();
    if run.is_preview || contacts.is_empty() {
        return Ok(outcome);
    }
    for some in contacts.chunks(STANZAS_PER_SESSION) {
        let cancel =
            |to: &BareJid| Stanza::presence(PresenceType::Unsubscribe).with_to(to.to_jid());
        cx.send_as(&account, some.iter().map(cancel).collect())
            .await?;
    }
    let left = requested(cx, &account).await?.len();
    if left > 0 {
        outcome.contact_requests = contacts.len().saturating_sub(left);
        outcome
            .failures
            .push(format!("{left} contact requests are still pending"));
    }
    Ok(outcome)
}

async fn requested(cx: &OperationContext<'_>, account: &BareJid) -> AdminResult<Vec<BareJid>> {
    let stored = cx.data.store.load_account(account, &[]).await?;
    let items = stored.unwrap_or_default().roster.items.into_iter();
    Ok(items.filter(|it| it.pending_out).map(|it| it.jid).collect())
}
