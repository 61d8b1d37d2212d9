//! XEP-0115 §5: parses a disco#info reply and computes its verification string.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::ns;
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType};
use rookery_xml::{Element, XML_NAMESPACE};
use sha1::{Digest as _, Sha1};
use sha2::{Sha256, Sha384, Sha512};

/// The field that identifies a form's type (XEP-0068).
const FORM_TYPE: &str = "FORM_TYPE";

/// The disco identity category of clients.
const CLIENT: &str = "client";

/// `FORM_TYPE` of the software information form (XEP-0232), the only form that clients put in
/// disco#info. No disco feature has this name, so it cannot be mistaken for one in the string that
/// is hashed for XEP-0115.
const SOFTWARE_INFO: &str = "urn:xmpp:dataforms:softwareinfo";

/// Maximum total number of identities, features and forms in a reply.
const MAX_CHILDREN: usize = 512;

/// Maximum length of the string that is hashed to verify a disco#info reply.
const MAX_BYTES: usize = 16 * 1024;

/// The supported hash functions for verification strings (§8.1, §9.1; XEP-0300 §9.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum CapsHashAlgorithm {
    /// SHA-1, which every implementation must support (§9.1).
    Sha1,
    Sha256,
    Sha384,
    Sha512,
}

/// Why a reply fails verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CapsVerificationError {
    /// The reply exceeds the size limits.
    TooLarge,
    /// The reply has a duplicate identity, feature or form (§5.4, steps 3.3 to 3.5).
    IllFormed,
    /// The hashes differ (§5.4, step 3.9).
    Mismatched,
}

/// A disco#info reply, sorted as in §5.1.
#[derive(Debug)]
pub(super) struct SortedDiscoInfo<'a> {
    /// Category, type, language and name of each identity.
    identities: Vec<[&'a str; 4]>,
    features: Vec<&'a str>,
    /// The data forms that have a `FORM_TYPE` field, hidden or not, sorted by that field's first
    /// value.
    forms: Vec<(Cow<'static, str>, DataForm)>,
}

/// Builds the string from which a caps hash is computed (XEP-0115 §5.1).
#[derive(Debug, Default)]
struct CapsHashInput {
    text: String,
    count: usize,
}

// === impl CapsHashAlgorithm ===

impl CapsHashAlgorithm {
    /// Looks up a supported hash function by its IANA name.
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "sha-1" => Self::Sha1,
            "sha-256" => Self::Sha256,
            "sha-384" => Self::Sha384,
            "sha-512" => Self::Sha512,
            _ => return None,
        })
    }

    /// Hashes the text and encodes the digest in Base64 (§5.1, step 9).
    fn hash(self, text: &str) -> String {
        match self {
            Self::Sha1 => STANDARD.encode(Sha1::digest(text)),
            Self::Sha256 => STANDARD.encode(Sha256::digest(text)),
            Self::Sha384 => STANDARD.encode(Sha384::digest(text)),
            Self::Sha512 => STANDARD.encode(Sha512::digest(text)),
        }
    }
}

// === impl SortedDiscoInfo ===

impl<'a> SortedDiscoInfo<'a> {
    /// Parses a client's reply.
    ///
    /// # Errors
    /// Fails if the reply exceeds the size limits.
    pub(super) fn of_client(query: &'a Element) -> Result<Self, CapsVerificationError> {
        if query.children().count() > MAX_CHILDREN {
            return Err(CapsVerificationError::TooLarge);
        }
        let info = Self::read(query);
        if info.hash_input().text.len() > MAX_BYTES {
            return Err(CapsVerificationError::TooLarge);
        }
        Ok(info)
    }

    /// Parses a disco#info reply and sorts its parts. Strings are compared by their octets ("i;octet").
    pub(super) fn read(query: &'a Element) -> Self {
        let named = |name| {
            let children = query.children();
            children.filter(move |child| child.is(name, ns::DISCO_INFO))
        };
        let mut info = Self {
            identities: named("identity").map(identity).collect(),
            features: named("feature")
                .filter_map(|feature| feature.attribute("var"))
                .collect(),
            forms: query
                .children()
                .filter_map(DataForm::parse)
                .filter_map(with_kind)
                .collect(),
        };
        info.identities.sort_unstable();
        info.features.sort_unstable();
        info.forms.sort_by(|(one, _), (other, _)| one.cmp(other));
        info
    }

    /// The sorted features, including duplicates.
    pub(super) fn features(&self) -> &[&'a str] {
        &self.features
    }

    /// Checks the reply against a verification string (§5.4, step 3).
    ///
    /// # Errors
    /// Fails if the reply is ill-formed or its hash differs.
    pub(super) fn verify(
        &self,
        algorithm: CapsHashAlgorithm,
        ver: &str,
    ) -> Result<(), CapsVerificationError> {
        if !self.is_well_formed() {
            return Err(CapsVerificationError::IllFormed);
        }
        if self.verification_string(algorithm) != ver {
            return Err(CapsVerificationError::Mismatched);
        }
        Ok(())
    }

    /// The verification string (§5.1).
    pub(super) fn verification_string(&self, algorithm: CapsHashAlgorithm) -> String {
        algorithm.hash(&self.hash_input().text)
    }

    /// Whether the reply has no duplicate identities, features or form types (§5.4, steps 3.3 to 3.5).
    fn is_well_formed(&self) -> bool {
        let kinds: Vec<&str> = self.forms.iter().map(|(kind, _)| &**kind).collect();
        let is_of_one_kind = |(kind, form): &(Cow<'_, str>, DataForm)| {
            let mut kinds = form_types(form);
            kinds.all(|other| other == kind)
        };
        !has_duplicates(&self.identities)
            && !has_duplicates(&self.features)
            && !has_duplicates(&kinds)
            && self.forms.iter().all(is_of_one_kind)
    }

    /// Whether this disco#info reply is safe to cache for other clients: no reply with different features could
    /// produce the same hash input.
    ///
    /// The hash input does not mark where identities end and features begin, where features end and forms begin, or
    /// whether a `<` is a separator or part of a name. An attacker can therefore announce another client's hash and
    /// reply with features hidden in a name or a form, and the hashes match (§9.3). The input alone determines the
    /// features if
    /// * nothing in the reply contains a `<`;
    /// * all identities have the category `client`, as expected of a session, and no feature looks like such an
    ///   identity;
    /// * the item after the features either sorts before the last feature, so that it cannot be another one, or is
    ///   the software info form type, which is never a feature.
    pub(super) fn is_unambiguous(&self) -> bool {
        let CapsHashInput { text, count } = self.hash_input();
        let Some(last) = self.features.last() else {
            return false;
        };
        let mut forms = self.forms.iter().filter(|(_, form)| is_hidden(form));
        let is_end =
            |(kind, _): &(Cow<'_, str>, DataForm)| **kind <= **last || kind == SOFTWARE_INFO;
        let is_feature = |text: &&str| *text != SOFTWARE_INFO && !is_like_client(text);
        text.matches('<').count() == count
            && self
                .identities
                .iter()
                .all(|[category, ..]| *category == CLIENT)
            && self.features.iter().all(is_feature)
            && forms.next().is_none_or(is_end)
    }

    /// Builds the string that is hashed, from the identities, features and forms (§5.1, steps 1 to 8).
    fn hash_input(&self) -> CapsHashInput {
        let mut factors = CapsHashInput::default();
        for identity in &self.identities {
            factors.push(&identity.join("/"));
        }
        for feature in &self.features {
            factors.push(feature);
        }
        // Forms whose `FORM_TYPE` is not hidden are skipped (§5.4, step 3.6).
        for (kind, form) in self.forms.iter().filter(|(_, form)| is_hidden(form)) {
            factors.push(kind);
            factors.push_fields(&form.fields);
        }
        factors
    }
}

fn identity(identity: &Element) -> [&str; 4] {
    let attribute = |name| identity.attribute(name).unwrap_or_default();
    let lang = identity.attribute_ns("lang", XML_NAMESPACE);
    [
        attribute("category"),
        attribute("type"),
        lang.unwrap_or_default(),
        attribute("name"),
    ]
}

fn with_kind(form: DataForm) -> Option<(Cow<'static, str>, DataForm)> {
    let kind = form_types(&form).next().cloned()?;
    Some((kind, form))
}

fn form_types(form: &DataForm) -> impl Iterator<Item = &Cow<'static, str>> {
    let fields = form.fields.iter().filter(|field| is_form_type(field));
    fields.flat_map(|field| &field.values)
}

fn is_form_type(field: &FormField) -> bool {
    field.var.as_deref() == Some(FORM_TYPE)
}

/// Whether the form's `FORM_TYPE` is hidden. Other forms are ignored (§5.4, step 3.6).
fn is_hidden(form: &DataForm) -> bool {
    let mut fields = form.fields.iter().filter(|field| is_form_type(field));
    fields.all(|field| field.field_type == Some(FormFieldType::Hidden))
}

/// Whether a disco feature name starts with `client/`, so that it could be mistaken for a client
/// identity in the string that is hashed for XEP-0115.
fn is_like_client(text: &str) -> bool {
    let rest = text.strip_prefix(CLIENT);
    rest.is_some_and(|rest| rest.starts_with('/'))
}

fn has_duplicates<T: PartialEq>(sorted: &[T]) -> bool {
    sorted.windows(2).any(|pair| pair.first() == pair.last())
}

// === impl CapsHashInput ===

impl CapsHashInput {
    fn push(&mut self, factor: &str) {
        self.text.push_str(factor);
        self.text.push('<');
        self.count += 1;
    }

    /// Appends a form's fields other than `FORM_TYPE` and their values, both sorted (§5.1, from step 7.2).
    fn push_fields(&mut self, fields: &[FormField]) {
        let others = fields.iter().filter(|field| !is_form_type(field));
        let named = others.filter_map(|field| Some((field.var.as_deref()?, &field.values)));
        let mut fields: Vec<_> = named.collect();
        fields.sort_by_key(|(var, _)| *var);
        for (var, values) in fields {
            self.push(var);
            let mut values: Vec<&str> = values.iter().map(|value| &**value).collect();
            values.sort_unstable();
            for value in values {
                self.push(value);
            }
        }
    }
}
