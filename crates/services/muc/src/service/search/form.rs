//! The search form of XEP-0433 §6.1, and the errors of §4.2.2.

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{BareJid, Condition, StanzaError, StanzaErrorType};
use rookery_xml::Element;

use crate::room::RoomSettings;

const FORM_TYPE: &str = "urn:xmpp:channel-search:0:search-params";
const ERRORS: &str = "urn:xmpp:channel-search:0:error";
const BY_ADDRESS: &str = "{urn:xmpp:channel-search:0:order}address";
const BY_USERS: &str = "{urn:xmpp:channel-search:0:order}nusers";
pub(super) const MUC_TYPE: &str = "xep-0045";
const MAX_WORDS: usize = 10;
const MAX_QUERY_BYTES: usize = 256;

/// A submitted search form.
pub(super) struct ChannelQuery {
    /// In lower case. A room must have all of them; there are none in a search for all rooms.
    words: Vec<String>,
    in_name: bool,
    in_description: bool,
    in_address: bool,
    wants_muc: bool,
    pub(super) sorts_by_users: bool,
}

/// The form with all supported fields and their defaults (§5).
pub(super) fn template() -> DataForm {
    let field = |name, kind, label| FormField::new(name).with_type(kind).with_label(label);
    let switch = |name, label| field(name, FormFieldType::Boolean, label);
    let fields = [
        field("q", FormFieldType::TextSingle, "Search for"),
        switch("all", "List all rooms").with_value("false"),
        switch("sinname", "Search in name").with_value("true"),
        switch("sindescription", "Search in description").with_value("true"),
        switch("sinaddress", "Search in address").with_value("true"),
        field("types", FormFieldType::ListMulti, "Service types")
            .with_value(MUC_TYPE)
            .with_option("Multi-User Chat", MUC_TYPE),
        field("key", FormFieldType::ListSingle, "Sort by")
            .with_value(BY_ADDRESS)
            .with_option("Address", BY_ADDRESS)
            .with_option("Number of users", BY_USERS),
    ];
    fields.into_iter().fold(
        DataForm::of_kind(FormType::Form, FORM_TYPE),
        DataForm::with_field,
    )
}

impl ChannelQuery {
    pub(super) fn parse(form: &DataForm) -> Result<Self, StanzaError> {
        let switch = |name| {
            form.field(name)
                .filter(|it| !it.values.is_empty())
                .and_then(FormField::boolean)
        };
        // The short keys are those of the legacy protocol.
        let sorts_by_users = match form.value("key") {
            None | Some(BY_ADDRESS | "address") => false,
            Some(BY_USERS | "nusers") => true,
            Some(_) => return Err(error(Condition::FeatureNotImplemented, "invalid-sort-key")),
        };
        let words = match (form.value("q"), switch("all") == Some(true)) {
            (None | Some(""), true) => Vec::new(),
            (Some(text), false) => words(text)?,
            (Some(_), true) => {
                let text = "\"Search for\" cannot be combined with \"List all rooms\"";
                return Err(error(Condition::BadRequest, "conflicting-fields").with_text(text));
            }
            (None, false) => {
                return Err(error(Condition::BadRequest, "no-search-conditions")
                    .with_type(StanzaErrorType::Cancel));
            }
        };
        let types = form.field("types").filter(|it| !it.values.is_empty());
        Ok(Self {
            words,
            in_name: switch("sinname").unwrap_or(true),
            in_description: switch("sindescription").unwrap_or(true),
            // The example in §4.2.1 has the shorter name.
            in_address: switch("sinaddress").or(switch("sinaddr")).unwrap_or(true),
            wants_muc: types.is_none_or(|it| it.values.iter().any(|value| value == MUC_TYPE)),
            sorts_by_users,
        })
    }

    pub(super) fn matches(&self, room: &BareJid, settings: &RoomSettings) -> bool {
        let texts = [
            self.in_name.then(|| settings.about.name.to_lowercase()),
            self.in_description
                .then(|| settings.about.description.to_lowercase()),
            self.in_address.then(|| room.to_string()),
        ];
        let has = |word: &String| texts.iter().flatten().any(|text| text.contains(word));
        self.wants_muc && self.words.iter().all(has)
    }
}

fn words(text: &str) -> Result<Vec<String>, StanzaError> {
    let words: Vec<_> = text
        .split_whitespace()
        .take(MAX_WORDS + 1)
        .map(str::to_lowercase)
        .collect();
    if text.len() <= MAX_QUERY_BYTES && (1..=MAX_WORDS).contains(&words.len()) {
        return Ok(words);
    }
    let text = format!("search for 1 to {MAX_WORDS} words, with at most {MAX_QUERY_BYTES} bytes");
    Err(error(Condition::BadRequest, "invalid-search-terms").with_text(text))
}

pub(super) fn rate_limit() -> StanzaError {
    let limit = Element::new("rate-limit", ERRORS).with_attribute("retry-after", "1");
    StanzaError::new(Condition::ResourceConstraint).with_application(limit)
}

fn error(condition: Condition, name: &'static str) -> StanzaError {
    StanzaError::new(condition)
        .with_type(StanzaErrorType::Modify)
        .with_application(Element::new(name, ERRORS))
}
