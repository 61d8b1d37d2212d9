//! XEP-0049: Private XML Storage.
//!
//! Clients store bookmarks (XEP-0048), notes and settings here. All elements but bookmarks are opaque to the
//! server.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::FutureExt;
use rookery_extension::{
    AccountView, Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqContext, IqHandler,
    IqHandlerScope, IqMethod, IqRequest, SenderRelationToAccount, SupportStatus, SupportedStandard,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_storage::AccountRecordWrite;
use rookery_storage::record::VersionedRecord;
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::migration::AccountImport;
use crate::personal_eventing::{PepFeature, PepSideEffects};
use crate::{FeaturesConfigError, bookmarks};
use rookery_storage::records::{QuotaLimitedRecordStore, StoredElement, to_stanza_error};

pub(crate) const NAMESPACE: &str = "jabber:iq:private";

/// The store's record kind for private XML. Each record is named `{namespace}name` after its element.
pub(crate) const KIND: &str = "private";

/// The record name of XEP-0048 bookmarks.
pub(crate) const BOOKMARKS: &str = "{storage:bookmarks}storage";

/// `[features.private_storage]`: private XML that clients store on the server (XEP-0049), such as bookmarks, notes
/// and settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct PrivateStorageConfig {
    /// Maximum size of one element, in bytes. A larger one gets `not-acceptable`.
    pub max_element_bytes: usize,
    /// Maximum number of elements per account. A request for more gets `resource-constraint`.
    pub max_elements: usize,
}

/// Stores private XML elements for clients.
#[derive(Debug)]
pub struct PrivateStorageFeature {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    records: QuotaLimitedRecordStore,
    eventing: PepFeature,
}

/// A private storage request (§2.2).
pub enum PrivateStorageRequest {
    /// Gets the elements with these names.
    Get(Vec<Element>),
    /// Stores these elements, replacing those with the same names.
    Set(Vec<Element>),
}

// === impl PrivateStorageConfig ===

impl Default for PrivateStorageConfig {
    fn default() -> Self {
        Self {
            max_element_bytes: 64 * 1024,
            max_elements: 100,
        }
    }
}

impl PrivateStorageConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        FeaturesConfigError::at_least_one(
            "private_storage.max_element_bytes",
            self.max_element_bytes,
        )?;
        FeaturesConfigError::at_least_one("private_storage.max_elements", self.max_elements)
    }
}

// === impl PrivateStorageFeature ===

impl PrivateStorageFeature {
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        records: &QuotaLimitedRecordStore,
        eventing: &PepFeature,
    ) -> Self {
        Self {
            settings: settings.clone(),
            records: records.clone(),
            eventing: eventing.clone(),
        }
    }

    fn set(&self, view: AccountView<'_>, elements: Vec<Element>) -> IqAnswer {
        let account = view.jid.clone();
        // If the request stores XEP-0048 bookmarks, also write them to the XEP-0402 PEP node.
        let storage = elements.iter().find(|it| bookmarks::is_storage(it));
        let rooms = storage.map(bookmarks::of_storage);
        let node = if let Some(rooms) = &rooms {
            match self
                .eventing
                .with_service(view, |service| bookmarks::node(service, rooms.len()))
            {
                Ok(node) => Some(node),
                Err(error) => return IqAnswer::Now(Err(error)),
            }
        } else {
            None
        };
        let mut names: Vec<String> = elements.iter().map(record_name).collect();
        let writes: Vec<AccountRecordWrite> = elements.into_iter().map(write).collect();
        let PrivateStorageConfig {
            max_element_bytes,
            max_elements: most,
        } = self.settings.get().private_storage;
        let too_large = |write: &AccountRecordWrite| match write {
            AccountRecordWrite::Put { value, .. } => value.len() > max_element_bytes,
            _ => false,
        };
        if writes.iter().any(too_large) {
            let error = StanzaError::new(Condition::NotAcceptable);
            return IqAnswer::Now(Err(error.with_text("the element is too large")));
        }
        let records = self.records.clone();
        let counted = async move {
            let kept = records.read(&account, KIND, None).await?;
            names.extend(kept.into_iter().map(|datum| datum.name));
            names.sort_unstable();
            names.dedup();
            if names.len() > most {
                let error = StanzaError::new(Condition::ResourceConstraint);
                return Err(error.with_text("too many elements in private storage"));
            }
            let Some((node, rooms)) = node.zip(rooms) else {
                return Ok(Vec::new());
            };
            let node = bookmarks::replace(node, rooms, &records, &account).await?;
            Ok(vec![node])
        };
        let besides = PepSideEffects {
            writes,
            actions: Vec::new(),
            skip_legacy_sync: true,
        };
        self.eventing.apply_async_changes(view, counted, besides)
    }

    /// Gets the requested elements with a single store read.
    fn get(&self, view: AccountView<'_>, asked: Vec<Element>) -> IqAnswer {
        let (records, account) = (self.records.clone(), view.jid.clone());
        let has_node = PepFeature::has_node(view, bookmarks::NODE);
        let read = async move {
            let only = match asked.as_slice() {
                [only] => Some(record_name(only)),
                _ => None,
            };
            let kept = records.read(&account, KIND, only.as_deref()).await?;
            let kept: BTreeMap<String, Vec<u8>> = kept
                .into_iter()
                .map(|datum| (datum.name, datum.value))
                .collect();
            let mut query = Element::new("query", NAMESPACE);
            for empty in asked {
                let element = match kept.get(&record_name(&empty)) {
                    Some(value) => {
                        let read = StoredElement::from_record(value);
                        read.map_err(|error| to_stanza_error(&error))?.0
                    }
                    None => Element::new(empty.name().to_owned(), empty.namespace().to_owned()),
                };
                query.push(if has_node && bookmarks::is_storage(&element) {
                    bookmarks::storage(element, &records, &account).await?
                } else {
                    element
                });
            }
            Ok(Some(query))
        };
        IqAnswer::Later(read.boxed())
    }
}

/// Reads the legacy XEP-0048 bookmarks from private XML storage. If the account has a XEP-0402 bookmarks node, that
/// node supersedes the room bookmarks returned here.
pub(crate) async fn bookmarks(
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
) -> Result<Element, StanzaError> {
    let kept = records.read(account, KIND, Some(BOOKMARKS)).await?;
    let read = kept
        .first()
        .map(|datum| StoredElement::from_record(&datum.value));
    let read = read.transpose().map_err(|error| to_stanza_error(&error))?;
    Ok(read.map_or_else(bookmarks::empty_storage, |StoredElement(it)| it))
}

/// Builds the write that stores legacy bookmarks without their room entries, which live in the XEP-0402 PEP node.
pub(crate) fn without_rooms(mut storage: Element) -> AccountRecordWrite {
    bookmarks::remove_rooms(&mut storage);
    write(storage)
}

/// Builds the records of another server's elements, which have different names.
pub(crate) fn import(
    import: &mut AccountImport<'_>,
    elements: impl Iterator<Item = Element>,
) -> Vec<AccountRecordWrite> {
    let (limits, mut writes) = (&import.features.private_storage, Vec::new());
    for write in elements.map(write) {
        if let AccountRecordWrite::Put { value, .. } = &write {
            import.check_limit(
                "features.private_storage.max_element_bytes",
                limits.max_element_bytes,
                value.len(),
                "bytes",
            );
            writes.push(write);
        }
    }
    import.check_limit(
        "features.private_storage.max_elements",
        limits.max_elements,
        writes.len(),
        "elements",
    );
    writes
}

/// The record name of an element.
pub(crate) fn record_name(element: &Element) -> String {
    format!("{{{}}}{}", element.namespace(), element.name())
}

/// Builds the store write for a private XML element. An empty element deletes the record instead,
/// because a get returns a missing element as empty anyway.
fn write(element: Element) -> AccountRecordWrite {
    let (kind, name) = (KIND, record_name(&element));
    let empty = element.attributes().next().is_none()
        && element.children().next().is_none()
        && element.text().is_empty();
    if empty {
        return AccountRecordWrite::Remove { kind, name };
    }
    AccountRecordWrite::Put {
        kind,
        name,
        value: StoredElement(element).to_record(),
        terms: Vec::new(),
    }
}

// === impl PrivateStorageFeature ===

impl Feature for PrivateStorageFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "private_storage",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0049",
                title: "Private XML Storage",
                version: "1.2",
                status: SupportStatus::Complete,
                note: "One element per name and namespace. Any namespace is allowed.",
            }],
            host_features: &[NAMESPACE],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.iq(*self);
    }
}

// === impl PrivateStorageFeature ===

impl IqHandler for PrivateStorageFeature {
    type Request = PrivateStorageRequest;
    // §4: only the account itself has access.
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: false,
        account: Some(SenderRelationToAccount::Own),
    };

    fn handle(&self, request: PrivateStorageRequest, context: IqContext<'_>) -> IqAnswer {
        match request {
            PrivateStorageRequest::Get(asked) => self.get(context.account, asked),
            PrivateStorageRequest::Set(elements) => self.set(context.account, elements),
        }
    }
}

// === impl PrivateStorageRequest ===

impl IqRequest for PrivateStorageRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = NAMESPACE;

    /// Parses a private storage request (XEP-0049 §2.3). It must hold at least one element, each
    /// with a namespace other than `jabber:iq:private`.
    ///
    /// All elements of a get must share one namespace. A set may not repeat an element name,
    /// because both values would go to the same record.
    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        let mut elements: Vec<Element> = payload.children().cloned().collect();
        let foreign = |element: &Element| !matches!(element.namespace(), "" | NAMESPACE);
        match method {
            IqMethod::Get if elements.is_empty() => Err(Condition::BadRequest.into()),
            _ if elements.is_empty() || !elements.iter().all(foreign) => {
                Err(Condition::NotAcceptable.into())
            }
            IqMethod::Get => {
                let one = elements.iter().zip(elements.iter().skip(1));
                if one.clone().any(|(a, b)| a.namespace() != b.namespace()) {
                    return Err(Condition::BadRequest.into());
                }
                // Drop repeated names. Otherwise a request could ask for one element many times,
                // and get a reply much larger than the stored data.
                let mut names = BTreeSet::new();
                elements.retain(|element| names.insert(element.name().to_owned()));
                Ok(Self::Get(elements))
            }
            IqMethod::Set => {
                let mut names: Vec<String> = elements.iter().map(record_name).collect();
                names.sort_unstable();
                names.dedup();
                if names.len() < elements.len() {
                    return Err(Condition::BadRequest.into());
                }
                Ok(Self::Set(elements))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{IqReply, TestHost};

    fn query(children: &str) -> String {
        format!("<query xmlns='jabber:iq:private'>{children}</query>")
    }

    fn set(fixture: &TestHost, children: &str) -> IqReply {
        fixture.set_on_account(&query(children), SenderRelationToAccount::Own)
    }

    fn get(fixture: &TestHost, children: &str) -> Element {
        fixture.account_reply(&query(children), SenderRelationToAccount::Own)
    }

    fn condition(got: IqReply) -> Option<Condition> {
        Some(got?.err()?.condition)
    }

    const EXODUS: &str = "<exodus xmlns='exodus:prefs'><defaultnick>Hamlet</defaultnick></exodus>";
    const BOOKMARKS: &str = "<storage xmlns='storage:bookmarks'>\
        <conference jid='council@conference.underhill.org' name='Council' autojoin='true'>\
        <nick>Puck</nick></conference></storage>";

    #[test]
    fn a_stored_element_is_retrieved_by_s2_3() {
        let fixture = TestHost::new();
        assert_eq!(set(&fixture, EXODUS), Some(Ok(None)));
        let got = get(&fixture, "<exodus xmlns='exodus:prefs'/>");
        assert_eq!(got, Element::parse_str(&query(EXODUS)).unwrap());
    }

    #[test]
    fn bookmarks_of_xep_0048_are_stored_and_retrieved() {
        let fixture = TestHost::new();
        set(&fixture, EXODUS);
        assert_eq!(set(&fixture, BOOKMARKS), Some(Ok(None)));
        let got = get(&fixture, "<storage xmlns='storage:bookmarks'/>");
        assert_eq!(got, Element::parse_str(&query(BOOKMARKS)).unwrap());
    }

    #[test]
    fn a_missing_element_is_returned_empty() {
        let asked = "<exodus xmlns='exodus:prefs'/>";
        assert_eq!(
            get(&TestHost::new(), asked),
            Element::parse_str(&query(asked)).unwrap()
        );
    }

    #[test]
    fn a_later_element_replaces_one_with_the_same_name() {
        let fixture = TestHost::new();
        set(&fixture, EXODUS);
        let second = "<exodus xmlns='exodus:prefs'><x/></exodus>";
        set(&fixture, second);
        let got = get(&fixture, "<exodus xmlns='exodus:prefs'/>");
        assert_eq!(got, Element::parse_str(&query(second)).unwrap());
        set(&fixture, "<exodus xmlns='exodus:prefs'/>");
        let got = get(&fixture, "<exodus xmlns='exodus:prefs'/>");
        assert_eq!(got.children().next().unwrap().children().count(), 0);
    }

    #[test]
    fn request_without_a_child_gets_the_conditions_of_s2_3() {
        let fixture = TestHost::new();
        assert_eq!(
            condition(fixture.get_on_own(&query(""))),
            Some(Condition::BadRequest)
        );
        assert_eq!(condition(set(&fixture, "")), Some(Condition::NotAcceptable));
    }

    #[test]
    fn child_without_a_namespace_of_its_own_is_not_acceptable_by_s2_3() {
        let fixture = TestHost::new();
        for child in ["<exodus/>", "<exodus xmlns=''/>"] {
            assert_eq!(
                condition(set(&fixture, child)),
                Some(Condition::NotAcceptable)
            );
            let got = fixture.get_on_own(&query(child));
            assert_eq!(condition(got), Some(Condition::NotAcceptable));
        }
    }

    #[test]
    fn a_get_may_name_only_one_namespace_by_s2_3() {
        let two = query("<a xmlns='urn:a'/><a xmlns='urn:b'/>");
        assert_eq!(
            condition(TestHost::new().get_on_own(&two)),
            Some(Condition::BadRequest)
        );
    }

    #[test]
    fn elements_of_one_namespace_are_kept_together_by_s2_3() {
        let fixture = TestHost::new();
        let both = "<a xmlns='urn:a'>1</a><b xmlns='urn:a'>2</b>";
        assert_eq!(set(&fixture, both), Some(Ok(None)));
        let got = get(&fixture, "<a xmlns='urn:a'/><b xmlns='urn:a'/>");
        assert_eq!(got, Element::parse_str(&query(both)).unwrap());
    }

    #[test]
    fn a_repeated_element_in_a_get_is_returned_once() {
        let fixture = TestHost::new();
        set(&fixture, "<a xmlns='urn:a'>1</a>");
        let got = get(&fixture, &"<a xmlns='urn:a'/><b xmlns='urn:a'/>".repeat(3));
        let once = query("<a xmlns='urn:a'>1</a><b xmlns='urn:a'/>");
        assert_eq!(got, Element::parse_str(&once).unwrap());
    }

    #[test]
    fn other_users_cannot_read_or_write_private_elements_by_s4() {
        let fixture = TestHost::new();
        set(&fixture, EXODUS);
        for relation in [
            SenderRelationToAccount::Subscriber,
            SenderRelationToAccount::Stranger,
        ] {
            assert_eq!(fixture.get_on_account(&query(EXODUS), relation), None);
            assert_eq!(fixture.set_on_account(&query(EXODUS), relation), None);
        }
    }

    #[test]
    fn element_size_and_count_are_limited() {
        let fixture = TestHost::with_config(&crate::FeaturesConfig {
            private_storage: PrivateStorageConfig {
                max_element_bytes: 100,
                max_elements: 2,
            },
            ..crate::FeaturesConfig::default()
        });
        let large = format!("<a xmlns='urn:a'>{}</a>", "x".repeat(100));
        assert_eq!(
            condition(set(&fixture, &large)),
            Some(Condition::NotAcceptable)
        );
        set(&fixture, "<a xmlns='urn:a'>1</a><b xmlns='urn:a'>2</b>");
        let third = set(&fixture, "<c xmlns='urn:a'>3</c>");
        assert_eq!(condition(third), Some(Condition::ResourceConstraint));
        assert_eq!(
            set(&fixture, "<a xmlns='urn:a'>4</a>"),
            Some(Ok(None)),
            "a replacement does not count"
        );
    }

    #[test]
    fn private_storage_counts_towards_the_account_quota() {
        let fixture = TestHost::with_config(&crate::FeaturesConfig {
            bytes_per_account: 200,
            ..crate::FeaturesConfig::default()
        });
        let large = format!("<a xmlns='urn:a'>{}</a>", "x".repeat(200));
        assert_eq!(
            condition(set(&fixture, &large)),
            Some(Condition::ResourceConstraint)
        );
        assert_eq!(set(&fixture, "<a xmlns='urn:a'>1</a>"), Some(Ok(None)));
    }
}
