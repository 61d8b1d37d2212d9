//! XEP-0055: Jabber Search.
//!
//! On hosts that allow it, users search for each other by vCard fields (`vcard.rs`). Matching is by prefix, after
//! case folding and normalisation.

use std::sync::Arc;

use futures_util::FutureExt;
use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqContext, IqHandler, IqHandlerScope,
    IqMethod, IqRequest, SupportStatus, SupportedStandard, VirtualHost,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{BareJid, Condition, StanzaError, ns};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountDataStore, SearchTerm};
use rookery_telemetry::Counter;
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization as _;

use crate::{FeatureDependencies, FeaturesConfigError, vcard, vcard4};
use rookery_storage::records::{StoredElement, to_stanza_error};

/// The XEP-0055 namespace, which is also the disco feature.
const NAMESPACE: &str = "jabber:iq:search";

/// The searchable fields (§5.2), with their labels and vCard paths.
const FIELDS: [UserSearchField; 4] = [
    UserSearchField::new("first", "Given name", &["N", "GIVEN"]),
    UserSearchField::new("last", "Family name", &["N", "FAMILY"]),
    UserSearchField::new("nick", "Nickname", &["NICKNAME"]),
    UserSearchField::new("email", "Email address", &["EMAIL", "USERID"]),
];

/// Maximum number of indexed values per vCard field.
const MAX_VALUES_PER_FIELD: usize = 5;

/// Maximum number of indexed characters per value.
const MAX_TERM_CHARS: usize = 100;

/// `[features.user_search]`: user directory search (XEP-0055). Enabled per host, by `user_search` in `[[host]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct UserSearchConfig {
    /// Maximum number of results per search.
    pub max_results: usize,
}

/// Searches the user directory.
#[derive(Debug)]
pub struct UserSearchFeature {
    settings: ReloadableSettings<crate::FeaturesConfig>,
    store: Arc<dyn AccountDataStore>,
    searches: Counter,
}

/// A search request (§2).
pub enum UserSearchRequest {
    /// Gets the searchable fields.
    Fields,
    /// Finds the users that match all terms.
    Search {
        /// The submitted search terms.
        terms: Vec<SearchTerm>,
        /// Whether the request used a data form, so that the reply must too (§3).
        form: bool,
    },
}

#[derive(Clone, Copy, Debug)]
struct UserSearchField {
    name: &'static str,
    label: &'static str,
    path: &'static [&'static str],
}

// === impl UserSearchConfig ===

impl Default for UserSearchConfig {
    fn default() -> Self {
        Self { max_results: 50 }
    }
}

impl UserSearchConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        FeaturesConfigError::at_least_one("user_search.max_results", self.max_results)
    }
}

// === impl UserSearchFeature ===

impl UserSearchFeature {
    pub(crate) fn new(
        settings: &ReloadableSettings<crate::FeaturesConfig>,
        parts: &FeatureDependencies,
    ) -> Self {
        Self {
            settings: settings.clone(),
            store: parts.store.clone(),
            searches: parts
                .metrics
                .counter("user_searches_total", "User directory searches (XEP-0055)."),
        }
    }

    fn search(&self, host: &VirtualHost, terms: Vec<SearchTerm>, form: bool) -> IqAnswer {
        if terms.is_empty() {
            // An empty search would list all users.
            let error = StanzaError::new(Condition::NotAcceptable);
            return IqAnswer::Now(Err(error.with_text("fill in at least one field")));
        }
        self.searches.increment();
        let limit = self.settings.get().user_search.max_results;
        let (store, host) = (self.store.clone(), host.name().to_owned());
        let search = async move {
            let found = store.find_data(&host, vcard::KIND, terms, limit).await;
            let found = found.map_err(|error| to_stanza_error(&error))?;
            let mut users = Vec::new();
            for (account, record) in &found {
                let Ok(StoredElement(vcard)) = StoredElement::from_record(&record.value) else {
                    continue;
                };
                let is_public = vcard4::is_public(&*store, account).await;
                if is_public.map_err(|error| to_stanza_error(&error))? {
                    users.push((account, vcard));
                }
            }
            Ok(Some(if form {
                form_results(&users)
            } else {
                field_results(&users)
            }))
        };
        IqAnswer::Later(search.boxed())
    }
}

/// Returns the search terms under which a vCard is indexed.
pub(crate) fn terms(vcard: &Element) -> Vec<SearchTerm> {
    let of_field = |field: UserSearchField| {
        let texts = field.texts(vcard).take(MAX_VALUES_PER_FIELD);
        let folded = texts.filter_map(move |text| field.term(&text));
        folded.collect::<Vec<_>>()
    };
    FIELDS.into_iter().flat_map(of_field).collect()
}

/// Normalises a text for comparison: lower case and NFKC.
fn fold(text: &str) -> String {
    let lower = text.trim().nfkc().flat_map(char::to_lowercase);
    lower.nfkc().take(MAX_TERM_CHARS).collect()
}

/// Builds the search results as legacy `<item/>` elements (§2).
fn field_results(users: &[(&BareJid, Element)]) -> Element {
    let mut query = Element::new("query", NAMESPACE);
    for (account, vcard) in users {
        let mut item = Element::new("item", NAMESPACE).with_attribute("jid", account.to_string());
        for field in FIELDS {
            item.push(Element::new(field.name, NAMESPACE).with_text(field.text(vcard)));
        }
        query.push(item);
    }
    query
}

/// Builds the search results as a data form (§3).
fn form_results(users: &[(&BareJid, Element)]) -> Element {
    let mut form = DataForm::of_kind(FormType::Result, NAMESPACE).to_element();
    let field = |name, label, kind| {
        Element::new("field", ns::DATA_FORMS)
            .with_attribute("var", name)
            .with_attribute("label", label)
            .with_attribute("type", kind)
    };
    let mut reported =
        Element::new("reported", ns::DATA_FORMS).with_child(field("jid", "Address", "jid-single"));
    for UserSearchField { name, label, .. } in FIELDS {
        reported.push(field(name, label, "text-single"));
    }
    form.push(reported);
    let value = |name: &'static str, text: String| {
        let value = Element::new("value", ns::DATA_FORMS).with_text(text);
        Element::new("field", ns::DATA_FORMS)
            .with_attribute("var", name)
            .with_child(value)
    };
    for (account, vcard) in users {
        let jid = value("jid", account.to_string());
        let mut item = Element::new("item", ns::DATA_FORMS).with_child(jid);
        for field in FIELDS {
            item.push(value(field.name, field.text(vcard)));
        }
        form.push(item);
    }
    Element::new("query", NAMESPACE).with_child(form)
}

/// Builds the list of searchable fields, as legacy elements and as a data form (§2, §3).
fn fields() -> Element {
    const INSTRUCTIONS: &str = "Fill in what you know; the beginning of a name is enough.";
    let instructions = Element::new("instructions", NAMESPACE).with_text(INSTRUCTIONS);
    let mut query = Element::new("query", NAMESPACE).with_child(instructions);
    let mut form = DataForm::of_kind(FormType::Form, NAMESPACE)
        .with_title("Search for users")
        .with_instructions(INSTRUCTIONS);
    for UserSearchField { name, label, .. } in FIELDS {
        query.push(Element::new(name, NAMESPACE));
        let field = FormField::new(name)
            .with_type(FormFieldType::TextSingle)
            .with_label(label);
        form = form.with_field(field);
    }
    query.with_child(form.to_element())
}

// === impl UserSearchField ===

impl UserSearchField {
    const fn new(name: &'static str, label: &'static str, path: &'static [&'static str]) -> Self {
        Self { name, label, path }
    }

    /// The field's values in a vCard, in order.
    fn texts(self, vcard: &Element) -> impl Iterator<Item = String> + use<'_> {
        let mut places = vec![vcard];
        for name in self.path {
            let children = places.iter().flat_map(|place| place.children());
            places = children
                .filter(|child| child.is(name, vcard::NAMESPACE))
                .collect();
        }
        places.into_iter().map(|place| place.text().into_owned())
    }

    /// The field's first value, or an empty string.
    fn text(self, vcard: &Element) -> String {
        self.texts(vcard).next().unwrap_or_default()
    }

    fn term(self, text: &str) -> Option<SearchTerm> {
        let (field, text) = (self.name, fold(text));
        (!text.is_empty()).then_some(SearchTerm { field, text })
    }
}

// === impl UserSearchFeature ===

impl Feature for UserSearchFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "user_search",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0055",
                title: "Jabber Search",
                version: "1.3",
                status: SupportStatus::Complete,
                note: "Off by default; enabled per host. Finds only that host's users.",
            }],
            conditional_host_features: |host| if host.user_search { &[NAMESPACE] } else { &[] },
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.iq(*self);
    }
}

// === impl UserSearchFeature ===

impl IqHandler for UserSearchFeature {
    type Request = UserSearchRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: true,
        account: None,
    };

    fn handle(&self, request: UserSearchRequest, context: IqContext<'_>) -> IqAnswer {
        let host = context.host;
        if !host.user_search {
            return IqAnswer::Now(Err(Condition::ServiceUnavailable.into()));
        }
        if context.from.domain() != host.name() {
            return IqAnswer::Now(Err(Condition::Forbidden.into()));
        }
        match request {
            UserSearchRequest::Fields => IqAnswer::Now(Ok(Some(fields()))),
            UserSearchRequest::Search { terms, form } => self.search(host, terms, form),
        }
    }
}

// === impl UserSearchRequest ===

impl IqRequest for UserSearchRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        if method == IqMethod::Get {
            return Ok(Self::Fields);
        }
        let form = DataForm::child_of(payload)?;
        let is_wrong = |form: &DataForm| {
            form.form_type != FormType::Submit || form.kind().is_some_and(|kind| kind != NAMESPACE)
        };
        if form.as_ref().is_some_and(is_wrong) {
            return Err(Condition::BadRequest.into());
        }
        let text = |name: &'static str| match &form {
            Some(form) => form.value(name).map(str::to_owned),
            None => Some(payload.child(name, NAMESPACE)?.text().into_owned()),
        };
        let terms = FIELDS.into_iter();
        Ok(Self::Search {
            terms: terms
                .filter_map(|field| field.term(&text(field.name)?))
                .collect(),
            form: form.is_some(),
        })
    }
}

#[cfg(test)]
mod tests {
    use rookery_extension::SenderRelationToAccount;

    use super::*;
    use crate::fixture::{TestHost, montague};

    const JULIET: &str = "<vCard xmlns='vcard-temp'>\
        <N><FAMILY>Capulet</FAMILY><GIVEN>Juliet</GIVEN></N><NICKNAME>JuliC</NICKNAME>\
        <EMAIL><USERID>juliet@shakespeare.lit</USERID></EMAIL>\
        <EMAIL><USERID>other@shakespeare.lit</USERID></EMAIL></vCard>";

    fn with_juliet() -> TestHost {
        let fixture = TestHost::with_host(VirtualHost {
            user_search: true,
            ..montague()
        });
        assert_eq!(
            fixture.set_on_account(JULIET, SenderRelationToAccount::Own),
            Some(Ok(None))
        );
        fixture
    }

    fn search(fields: &str) -> Result<Option<Element>, StanzaError> {
        let search = format!("<query xmlns='jabber:iq:search'>{fields}</query>");
        with_juliet().set_on_host(&search).unwrap()
    }

    fn found(fields: &str) -> Element {
        search(fields).unwrap().unwrap()
    }

    #[test]
    fn search_fields_are_offered_as_legacy_elements_and_as_a_form_s2_s3() {
        let query = with_juliet().host_reply("<query xmlns='jabber:iq:search'/>");
        let form = query.children().find_map(DataForm::parse).unwrap();
        assert_eq!(form.kind(), Some(NAMESPACE));
        for field in ["first", "last", "nick", "email"] {
            assert!(query.child(field, NAMESPACE).is_some(), "{field}");
            assert!(form.field(field).is_some(), "{field}");
        }
    }

    #[test]
    fn a_matching_user_is_returned_with_all_fields_s2() {
        let expected = "<query xmlns='jabber:iq:search'><item jid='juliet@montague.lit'>\
            <first>Juliet</first><last>Capulet</last><nick>JuliC</nick>\
            <email>juliet@shakespeare.lit</email></item></query>";
        let expected = Element::parse_str(expected).unwrap();
        for fields in [
            "<last>Capulet</last>",
            "<last> capu</last><first>JUL</first>",
            "<nick>ｊulic</nick>",
            "<email>other@</email>",
        ] {
            assert_eq!(found(fields), expected, "{fields}");
        }
    }

    #[test]
    fn no_match_is_an_empty_query_s2() {
        for fields in [
            "<last>Montague</last>",
            "<last>Capulet</last><first>Romeo</first>",
        ] {
            assert_eq!(found(fields), Element::new("query", NAMESPACE), "{fields}");
        }
    }

    #[test]
    fn a_form_is_answered_by_a_form_s3() {
        let form = "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
            <value>jabber:iq:search</value></field>\
            <field var='last'><value>capulet</value></field></x>";
        let query = found(form);
        let x = query.child("x", ns::DATA_FORMS).unwrap();
        assert_eq!(x.attribute("type"), Some("result"));
        assert_eq!(
            x.children().filter(|child| child.name() == "item").count(),
            1
        );
        let reported = x.child("reported", ns::DATA_FORMS).unwrap();
        assert_eq!(reported.children().count(), 5);
        let other = form.replace("jabber:iq:search", "jabber:iq:register");
        assert_eq!(search(&other).unwrap_err().condition, Condition::BadRequest);
    }

    #[test]
    fn a_search_without_terms_is_not_acceptable() {
        for fields in ["", "<last/>", "<x-gender>male</x-gender>"] {
            let error = search(fields).unwrap_err();
            assert_eq!(error.condition, Condition::NotAcceptable, "{fields}");
        }
    }

    #[test]
    fn disabled_search_is_neither_announced_nor_answered() {
        let fixture = TestHost::new();
        assert!(!fixture.host_announces(NAMESPACE));
        let answer = fixture
            .get_on_host("<query xmlns='jabber:iq:search'/>")
            .unwrap();
        assert_eq!(answer.unwrap_err().condition, Condition::ServiceUnavailable);
        assert!(with_juliet().host_announces(NAMESPACE));
    }

    #[test]
    fn search_terms_are_case_folded_and_bounded() {
        assert_eq!(fold("  ＪＵＬＩＥＴ \u{130}x"), "juliet i\u{307}x");
        assert_eq!(fold(&"x".repeat(1000)).len(), MAX_TERM_CHARS);
        let many = "<NICKNAME>a</NICKNAME>".repeat(50);
        let vcard = format!("<vCard xmlns='vcard-temp'>{many}</vCard>");
        assert_eq!(
            terms(&Element::parse_str(&vcard).unwrap()).len(),
            MAX_VALUES_PER_FIELD
        );
    }
}
