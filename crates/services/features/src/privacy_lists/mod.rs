//! XEP-0016: Privacy Lists.
//!
//! The account's actor keeps the lists in memory, and `filter.rs` checks every stanza against them.
//! `rules.rs` combines them with the block list (XEP-0191). The handler here updates the store
//! first, then the rules in memory, and then sends notifications.

mod filter;
mod list;
pub(crate) mod migration;
mod request;
mod rules;
#[cfg(test)]
mod tests;

use futures_util::FutureExt;
use rookery_extension::{
    AccountView, Feature, FeatureAction, FeatureRegistry, FeatureSpec, FeatureStateUpdate,
    IqAnswer, IqAnswerWithActions, IqContext, IqHandler, IqHandlerScope, SenderRelationToAccount,
    SessionView, SupportStatus, SupportedStandard,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{Condition, Jid, PresenceType, Stanza, StanzaError};
use rookery_storage::record::VersionedRecord;
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use self::filter::{is_any_active, is_filtered_per_session};
use self::list::{PrivacyList, PrivacyTrafficKind};
use self::request::PrivacyListRequest;
use self::rules::{ActivePrivacyList, PrivacyRules, StoredPrivacyLists};
pub(crate) use self::rules::{active, replaces_block_list};
use crate::FeaturesConfigError;
use crate::blocking::{self, UserBlockList};
use rookery_storage::records::QuotaLimitedRecordStore;

/// The XEP-0016 namespace, which is also the disco feature.
const NAMESPACE: &str = "jabber:iq:privacy";

/// `[features.privacy_lists]`: per-account rules for the stanzas that it sends and receives (XEP-0016). Enabled per
/// host, by `privacy_lists` in `[[host]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct PrivacyListsConfig {
    /// Maximum number of lists per account. A request for more gets `resource-constraint`.
    pub max_lists: usize,
    /// Maximum number of items per list. A larger list gets `resource-constraint`.
    pub max_items: usize,
}

/// Stores and enforces privacy lists.
#[derive(Debug)]
pub struct PrivacyListsFeature {
    handler: PrivacyListHandler,
}

/// Answers requests to read or change privacy lists.
#[derive(Debug)]
struct PrivacyListHandler {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    records: QuotaLimitedRecordStore,
}

// === impl PrivacyListsConfig ===

impl Default for PrivacyListsConfig {
    fn default() -> Self {
        Self {
            max_lists: 20,
            max_items: 200,
        }
    }
}

impl PrivacyListsConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        FeaturesConfigError::at_least_one("privacy_lists.max_lists", self.max_lists)?;
        FeaturesConfigError::at_least_one("privacy_lists.max_items", self.max_items)
    }
}

// === impl PrivacyListsFeature ===

impl PrivacyListsFeature {
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        records: &QuotaLimitedRecordStore,
    ) -> Self {
        Self {
            handler: PrivacyListHandler {
                settings: settings.clone(),
                records: records.clone(),
            },
        }
    }
}

// === impl PrivacyListHandler ===

impl PrivacyListHandler {
    /// Validates a privacy list request. Returns the account's rules and the name of the requesting
    /// session's active list, as they will be after the request.
    fn rules_after(
        &self,
        request: PrivacyListRequest,
        context: &IqContext<'_>,
    ) -> Result<(PrivacyRules, Option<String>), Condition> {
        let mut rules = PrivacyRules::of(context.account.feature_state);
        let mut active = active_of(context).map(str::to_owned);
        let exists = |rules: &PrivacyRules, name: &str| match rules.list(name) {
            Some(_) => Ok(()),
            None => Err(Condition::ItemNotFound),
        };
        match request {
            PrivacyListRequest::Names | PrivacyListRequest::Get(_) => {}
            PrivacyListRequest::Activate(name) => {
                name.iter().try_for_each(|name| exists(&rules, name))?;
                active = name;
            }
            PrivacyListRequest::SetDefault(name) => {
                name.iter().try_for_each(|name| exists(&rules, name))?;
                if let Some(default) = rules.default_name()
                    && name.as_ref() != Some(&default)
                    && applies_to_others(&default, &rules, context)
                {
                    return Err(Condition::Conflict); // §2.5
                }
                rules.set_default(name.as_deref());
            }
            PrivacyListRequest::Put(name, list) => {
                self.check(&name, &list, &rules, context)?;
                rules.put(&name, list);
            }
            PrivacyListRequest::Remove(name) => {
                exists(&rules, &name)?;
                if applies_to_others(&name, &rules, context) {
                    return Err(Condition::Conflict); // §2.8
                }
                rules.remove(&name);
                active = active.filter(|active| *active != name);
            }
        }
        Ok((rules, active))
    }

    /// Checks that a list refers only to existing groups (§2.1) and is within the limits.
    fn check(
        &self,
        name: &str,
        list: &PrivacyList,
        rules: &PrivacyRules,
        context: &IqContext<'_>,
    ) -> Result<(), Condition> {
        let roster = context.account.roster;
        if !list.groups().all(|group| roster.is_in_group(None, group)) {
            return Err(Condition::ItemNotFound);
        }
        let is_new = rules.list(name).is_none();
        let settings = self.settings.get();
        let config = &settings.privacy_lists;
        let too_many = is_new && rules.names().len() >= config.max_lists;
        if too_many || list.len() > config.max_items {
            return Err(Condition::ResourceConstraint);
        }
        Ok(())
    }

    /// Handles a request that changes the privacy lists. If it creates, edits or removes a list, the account's sessions
    /// get a push with that list's name.
    fn change(&self, request: PrivacyListRequest, context: &IqContext<'_>) -> IqAnswer {
        let pushed = match &request {
            PrivacyListRequest::Put(name, _) | PrivacyListRequest::Remove(name) => {
                Some(name.clone())
            }
            _ => None,
        };
        let (rules, active) = match self.rules_after(request, context) {
            Ok(changed) => changed,
            Err(condition) => return IqAnswer::Now(Err(condition.into())),
        };
        let before = PrivacyRules::of(context.account.feature_state);
        let writes = rules.writes(&before);
        let (blocked, unblocked) = rules.blocked_since(&before);
        let shown = presence_changes(&before, &rules, active.as_deref(), context);
        let (records, account) = (self.records.clone(), context.account.jid.clone());
        let fence = context.account.fence;
        let change = async move {
            if !writes.is_empty() {
                records.write(account, fence, writes).await?;
            }
            let (lists, block_list) = rules.into_account_data();
            let mut orders = vec![
                FeatureAction::UpdateState(FeatureStateUpdate::new::<StoredPrivacyLists>(lists)),
                FeatureAction::UpdateState(FeatureStateUpdate::new::<UserBlockList>(block_list)),
                FeatureAction::UpdateSessionState(FeatureStateUpdate::for_session_data(
                    active.map(ActivePrivacyList),
                )),
            ];
            orders.extend(shown);
            let mut then: Vec<FeatureAction> = pushed.map(changed_push).into_iter().collect();
            then.extend(blocking::changed_pushes(&blocked, &unblocked));
            Ok(IqAnswerWithActions {
                answer: Ok(None),
                before: orders,
                after: then,
            })
        };
        let failed = |error: StanzaError| IqAnswerWithActions::from(Err(error));
        IqAnswer::Ordered(change.map(move |done| done.unwrap_or_else(failed)).boxed())
    }
}

/// The active list of the requesting session.
fn active_of<'a>(context: &IqContext<'a>) -> Option<&'a str> {
    let session = context.account.session(context.from)?;
    active(&session)
}

/// Whether a list applies to a session other than the requester, as its active list or as the default (§2.2, rule
/// 11).
fn applies_to_others(name: &str, rules: &PrivacyRules, context: &IqContext<'_>) -> bool {
    let is_default = rules.default_name().as_deref() == Some(name);
    let mut applies = false;
    context.account.sessions.each(&mut |session| {
        let applying = active(&session).map_or(is_default, |active| active == name);
        applies |= applying && session.jid != context.from;
    });
    applies
}

/// Builds the presence updates that a change of the rules causes.
///
/// Subscribers who can no longer see a session get unavailable presence (§2.11), and those who can see it now get its
/// presence. A session gets unavailable presence from newly hidden contacts (§2.10), and probes those that are
/// visible again. `active_after` is the requester's active list after the change.
fn presence_changes(
    before: &PrivacyRules,
    after: &PrivacyRules,
    active_after: Option<&str>,
    context: &IqContext<'_>,
) -> Vec<FeatureAction> {
    let account: AccountView<'_> = context.account;
    let (subscribers, subscriptions) =
        (account.roster.subscribers(), account.roster.subscriptions());
    let gone = || Stanza::presence(PresenceType::Unavailable);
    let mut orders = Vec::new();
    account.sessions.each(&mut |session: SessionView<'_>| {
        let Some(presence) = session.presence else {
            return;
        };
        let was_active = active(&session);
        let is_active = if session.jid == context.from {
            active_after
        } else {
            was_active
        };
        let change = |traffic, contact: &Jid| {
            let passed = before.passes(traffic, was_active, contact, account);
            (passed, after.passes(traffic, is_active, contact, account))
        };
        for to in &subscribers {
            let stanza = match change(PrivacyTrafficKind::PresenceOut, to) {
                (true, false) => gone(),
                (false, true) => presence.clone(),
                _ => continue,
            };
            let stanza = stanza.with_from(session.jid.clone()).with_to(to.clone());
            orders.push(FeatureAction::Send(stanza));
        }
        for from in &subscriptions {
            let (was_shown, is_shown) = change(PrivacyTrafficKind::PresenceIn, from);
            if was_shown != is_shown {
                orders.push(contact_changed(session.jid, from, is_shown));
            }
        }
    });
    orders
}

/// Sends a session unavailable presence from a newly hidden contact (§2.10), or probes a contact that is visible
/// again.
pub(crate) fn contact_changed(own: &Jid, contact: &Jid, is_shown: bool) -> FeatureAction {
    let (own, contact) = (own.clone(), contact.clone());
    if is_shown {
        let probe = Stanza::presence(PresenceType::Probe);
        return FeatureAction::Send(probe.with_from(own).with_to(contact));
    }
    let gone = Stanza::presence(PresenceType::Unavailable);
    FeatureAction::DeliverToSession(own.clone(), gone.with_from(contact).with_to(own))
}

/// Builds the push that announces a changed list (§2.2, rule 10).
pub(crate) fn changed_push(name: String) -> FeatureAction {
    let list = Element::new("list", NAMESPACE).with_attribute("name", name);
    FeatureAction::PushToAll(Element::new("query", NAMESPACE).with_child(list))
}

/// Returns the name of the default privacy list, for the push that follows a block list change. The
/// default list includes the block list, so it changes too (XEP-0191 §5). `blocked` is the new
/// block list.
pub(crate) fn default_list(context: &IqContext<'_>, blocked: &UserBlockList) -> Option<String> {
    if !context.host.privacy_lists {
        return None;
    }
    let before = PrivacyRules::of(context.account.feature_state);
    let name = before.default_name();
    name.or_else(|| before.with_blocked(blocked.clone()).default_name())
}

// === impl PrivacyListsFeature ===

impl Feature for PrivacyListsFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "privacy_lists",
            source: "crates/services/features/src/privacy_lists",
            standards: &[SupportedStandard {
                document: "XEP-0016",
                title: "Privacy Lists",
                version: "1.7",
                status: SupportStatus::Complete,
                note: "Off by default; enabled per host. The default list applies to subscriptions and to requests to the bare JID. Offline messages are delivered regardless of the list that is active at delivery.",
            }],
            conditional_host_features: |host| {
                if host.privacy_lists {
                    &[NAMESPACE]
                } else {
                    &[]
                }
            },
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<StoredPrivacyLists>();
        registry.session_data(ActivePrivacyList::from_record);
        registry.filter(filter::PrivacyListFilter);
        registry.iq(self.handler);
    }
}

// === impl PrivacyListHandler ===

impl IqHandler for PrivacyListHandler {
    type Request = PrivacyListRequest;
    /// Only the account itself manages its lists.
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: false,
        account: Some(SenderRelationToAccount::Own),
    };

    fn handle(&self, request: PrivacyListRequest, context: IqContext<'_>) -> IqAnswer {
        if !context.host.privacy_lists {
            return IqAnswer::Now(Err(Condition::ServiceUnavailable.into()));
        }
        let rules = PrivacyRules::of(context.account.feature_state);
        let answer = match request {
            PrivacyListRequest::Names => Ok(names(&rules, active_of(&context))),
            PrivacyListRequest::Get(name) => match rules.list(&name) {
                Some(list) => Ok(query([list.to_element(&name)])),
                None => Err(Condition::ItemNotFound.into()),
            },
            change => return self.change(change, &context),
        };
        IqAnswer::Now(answer.map(Some))
    }
}

/// Builds the `<query/>` reply that names the active list, the default list and all privacy lists (XEP-0016 §2.3).
fn names(rules: &PrivacyRules, active: Option<&str>) -> Element {
    let named = |element: &'static str, name: &str| {
        Element::new(element, NAMESPACE).with_attribute("name", name.to_owned())
    };
    let active = active.map(|name| named("active", name));
    let default = rules.default_name().map(|name| named("default", &name));
    let lists = rules.names();
    let lists = lists.iter().map(|name| named("list", name));
    query(active.into_iter().chain(default).chain(lists))
}

fn query(children: impl IntoIterator<Item = Element>) -> Element {
    let children = children.into_iter();
    children.fold(Element::new("query", NAMESPACE), Element::with_child)
}
