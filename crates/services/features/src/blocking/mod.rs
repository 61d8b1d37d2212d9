//! XEP-0191: Blocking Command.
//!
//! The account's actor keeps the block list in memory, and `filter.rs` checks every stanza against
//! the list. The handlers here update the store first, then the list in memory, and then send
//! notifications.

pub(crate) mod filter;
mod list;
mod request;
#[cfg(test)]
mod tests;

use futures_util::FutureExt;
use futures_util::future::ready;
use rookery_extension::{
    AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec, FeatureStateMap,
    FeatureStateUpdate, IqAnswer, IqAnswerWithActions, IqContext, IqHandler, IqHandlerScope,
    SenderRelationToAccount, SupportStatus, SupportedStandard,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_storage::AccountRecordWrite;
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::filter::BlockListFilter;
pub(crate) use self::list::{UserBlockList, is_own, put, remove};
use self::request::{
    BlockJidsRequest, GetBlockListRequest, UnblockJidsRequest, block_push, list_element,
    unblock_push,
};
use crate::privacy_lists::{self, changed_push, contact_changed};
use crate::reports::AbuseReportsFeature;
use crate::{FeatureDependencies, FeaturesConfigError};
use rookery_storage::records::QuotaLimitedRecordStore;

/// The XEP-0191 namespace. It is also the disco feature, and the key under which sessions are
/// subscribed to block list pushes.
const NAMESPACE: &str = "urn:xmpp:blocking";

/// `[features.blocking]`: per-account block lists (XEP-0191).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct BlockingConfig {
    /// Maximum number of addresses that one account may block. A request for more gets `resource-constraint`. The
    /// lists of active accounts are held in memory.
    pub max_items: usize,
}

/// Stores and enforces block lists.
#[derive(Debug)]
pub struct BlockingFeature {
    list: GetBlockListHandler,
    block: BlockHandler,
    unblock: UnblockHandler,
    filter: BlockListFilter,
}

/// Answers requests for the block list (§3.2).
#[derive(Debug)]
struct GetBlockListHandler;

/// Answers requests to add addresses to the block list (§3.3).
#[derive(Debug)]
struct BlockHandler {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    records: QuotaLimitedRecordStore,
    reports: AbuseReportsFeature,
}

/// Answers requests to remove addresses from the block list (§3.4, §3.5).
#[derive(Debug)]
struct UnblockHandler {
    records: QuotaLimitedRecordStore,
}

/// Only the account itself manages its block list.
const SCOPE: IqHandlerScope = IqHandlerScope {
    host: false,
    account: Some(SenderRelationToAccount::Own),
};

// === impl BlockingConfig ===

impl Default for BlockingConfig {
    fn default() -> Self {
        Self { max_items: 1000 }
    }
}

impl BlockingConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        FeaturesConfigError::at_least_one("blocking.max_items", self.max_items)
    }
}

// === impl BlockingFeature ===

impl BlockingFeature {
    /// Creates the feature. Spam and abuse reports (XEP-0377) go to `reports`.
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        records: &QuotaLimitedRecordStore,
        reports: AbuseReportsFeature,
        parts: &FeatureDependencies,
    ) -> Self {
        Self {
            list: GetBlockListHandler,
            block: BlockHandler {
                settings: settings.clone(),
                records: records.clone(),
                reports,
            },
            unblock: UnblockHandler {
                records: records.clone(),
            },
            filter: BlockListFilter::new(&parts.metrics),
        }
    }
}

// === impl BlockingFeature ===

impl Feature for BlockingFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "blocking",
            source: "crates/services/features/src/blocking",
            standards: &[SupportedStandard {
                document: "XEP-0191",
                title: "Blocking Command",
                version: "1.3",
                status: SupportStatus::Complete,
                note: "An account cannot block itself or its own server.",
            }],
            host_features: &[NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<UserBlockList>();
        registry.iq(self.list);
        registry.iq(self.block);
        registry.iq(self.unblock);
        registry.filter(self.filter);
    }
}

// === impl GetBlockListHandler ===

impl IqHandler for GetBlockListHandler {
    type Request = GetBlockListRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    /// Returns the list (§3.2) and subscribes the requesting session to pushes (§3.3).
    fn handle(&self, GetBlockListRequest: GetBlockListRequest, context: IqContext<'_>) -> IqAnswer {
        let list = list_element(context.account.feature_state.get::<UserBlockList>());
        let outcome = IqAnswerWithActions {
            answer: Ok(Some(list)),
            before: vec![FeatureAction::SubscribeToPushes(NAMESPACE)],
            after: Vec::new(),
        };
        IqAnswer::Ordered(ready(outcome).boxed())
    }
}

impl IqHandler for BlockHandler {
    type Request = BlockJidsRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    /// Blocks the addresses, hides the account's presence from them, and pushes the change to its sessions (§3.3).
    fn handle(
        &self,
        BlockJidsRequest(items): BlockJidsRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        let account = context.account.jid.clone();
        let before = current_block_list(context.account.feature_state);
        let mut after = before.clone();
        let added: Vec<Jid> = items.iter().map(|item| item.jid.clone()).collect();
        let new = added.iter().filter(|jid| after.insert((*jid).clone()));
        let writes: Vec<AccountRecordWrite> = new.map(put).collect();
        if after.len() > self.settings.get().blocking.max_items {
            let error = StanzaError::new(Condition::ResourceConstraint);
            return IqAnswer::Now(Err(error.with_text("the block list is full")));
        }
        let hidden = audience(&account, &added, &before);
        let told = contacts_changed(context.account, &before, &after);
        let default_list = privacy_lists::default_list(&context, &after);
        let (records, reports) = (self.records.clone(), self.reports.clone());
        let (client, days) = (context.from.clone(), context.host.abuse.desk.report_days);
        let reported = items.into_iter();
        let reported = reported
            .filter_map(request::BlockRequestItem::into_report)
            .collect();
        let fence = context.account.fence;
        let change = async move {
            if !writes.is_empty() {
                records.write(account.clone(), fence, writes).await?;
            }
            let mut then = vec![push(block_push(&added))];
            then.extend(default_list.map(changed_push));
            then.extend(told);
            then.extend(reports.process(&client, days, reported).await);
            // Send unavailable presence to the newly blocked addresses first. Once the block list
            // is updated, it would block that presence too.
            Ok(IqAnswerWithActions {
                answer: Ok(None),
                before: vec![
                    FeatureAction::HidePresence(hidden),
                    FeatureAction::UpdateState(FeatureStateUpdate::new(Some(after))),
                ],
                after: then,
            })
        };
        ordered(change)
    }
}

impl IqHandler for UnblockHandler {
    type Request = UnblockJidsRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    /// Unblocks the given addresses (§3.4), or all if there are none (§3.5). Unlisted addresses are ignored.
    fn handle(
        &self,
        UnblockJidsRequest(items): UnblockJidsRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        let account = context.account.jid.clone();
        let before = current_block_list(context.account.feature_state);
        let mut after = before.clone();
        let (removed, writes) = if items.is_empty() {
            (after.take_all(), vec![list::clear()])
        } else {
            let on_list = items.iter().filter(|jid| after.remove(jid));
            let removed: Vec<Jid> = on_list.cloned().collect();
            let writes = removed.iter().map(remove).collect();
            (removed, writes)
        };
        let shown = audience(&account, &removed, &after);
        let told = contacts_changed(context.account, &before, &after);
        let default_list = privacy_lists::default_list(&context, &after);
        let records = self.records.clone();
        let fence = context.account.fence;
        let change = async move {
            if !removed.is_empty() {
                records.write(account, fence, writes).await?;
            }
            let kept = (!after.is_empty()).then_some(after);
            let mut then = vec![push(unblock_push(&items))];
            then.extend(default_list.map(changed_push));
            then.extend(told);
            Ok(IqAnswerWithActions {
                answer: Ok(None),
                before: vec![
                    FeatureAction::UpdateState(FeatureStateUpdate::new(kept)),
                    FeatureAction::ShowPresence(shown),
                ],
                after: then,
            })
        };
        ordered(change)
    }
}

/// Builds the XEP-0191 `<block/>` and `<unblock/>` pushes after a privacy list edit has changed the block list (§5).
pub(crate) fn changed_pushes(blocked: &[Jid], unblocked: &[Jid]) -> Vec<FeatureAction> {
    let block = (!blocked.is_empty()).then(|| push(block_push(blocked)));
    let unblock = (!unblocked.is_empty()).then(|| push(unblock_push(unblocked)));
    block.into_iter().chain(unblock).collect()
}

fn current_block_list(kept: &FeatureStateMap) -> UserBlockList {
    kept.get().cloned().unwrap_or_default()
}

/// Builds a push to all sessions that requested the list (§3.3).
fn push(payload: Element) -> FeatureAction {
    FeatureAction::Push {
        topic: NAMESPACE,
        payload,
    }
}

fn ordered(
    change: impl Future<Output = Result<IqAnswerWithActions, StanzaError>> + Send + 'static,
) -> IqAnswer {
    let outcome =
        change.map(|done| done.unwrap_or_else(|error| IqAnswerWithActions::from(Err(error))));
    IqAnswer::Ordered(outcome.boxed())
}

/// Builds the presence updates for the account's own sessions after a block list change. They get unavailable presence
/// from newly blocked contacts (XEP-0016 §2.10), and probe unblocked contacts.
fn contacts_changed(
    account: AccountView<'_>,
    before: &UserBlockList,
    after: &UserBlockList,
) -> Vec<FeatureAction> {
    let mut contacts = account.roster.subscriptions();
    contacts.retain(|contact| before.blocks(contact) != after.blocks(contact));
    let mut orders = Vec::new();
    account.sessions.each(&mut |session| {
        let shown = contacts.iter().filter(|_| session.presence.is_some());
        let changed = |contact| contact_changed(session.jid, contact, !after.blocks(contact));
        orders.extend(shown.map(changed));
    });
    orders
}

/// Selects which of the newly blocked or unblocked JIDs in `items` need a presence update. Skips the account's own
/// JIDs, and those that other block list entries (`rest`) still block.
fn audience(account: &BareJid, items: &[Jid], rest: &UserBlockList) -> Vec<Jid> {
    let others = items
        .iter()
        .filter(|jid| jid.bare_str() != account.as_str() && !rest.blocks(jid));
    others.cloned().collect()
}
