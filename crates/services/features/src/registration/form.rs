//! XEP-0077 §3, §4: the registration form, as legacy fields and as a data form.

use rookery_abuse::SignupRules;
use rookery_extension::{IqMethod, IqRequest};
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::{BareJid, Condition, StanzaError};
use rookery_xml::Element;

use super::NAMESPACE;

/// The namespace of XEP-0066.
const OUT_OF_BAND: &str = "jabber:x:oob";

/// An in-band registration request.
pub(super) enum RegistrationRequest {
    /// Gets the fields to fill in.
    Fields,
    /// Creates an account, or changes the requester's password.
    Submit(RegistrationFields),
    /// Removes the requester's account.
    Remove,
}

/// The submitted fields. They include a password, so they must not be logged.
pub(super) struct RegistrationFields {
    username: Option<String>,
    password: Option<String>,
}

// === impl RegistrationRequest ===

impl IqRequest for RegistrationRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        if method == IqMethod::Get {
            return Ok(Self::Fields);
        }
        if payload.child("remove", NAMESPACE).is_some() {
            // §3.2: `<remove/>` must be the only child.
            return match payload.children().count() {
                1 => Ok(Self::Remove),
                _ => Err(Condition::BadRequest.into()),
            };
        }
        // XEP-0077 §4, rule 5: a data form takes precedence over the legacy fields.
        match DataForm::child_of(payload)? {
            Some(form) => RegistrationFields::of_form(&form).map(Self::Submit),
            None => Ok(Self::Submit(RegistrationFields::of_fields(payload))),
        }
    }
}

// === impl RegistrationFields ===

impl RegistrationFields {
    pub(super) fn new(username: &str, password: &str) -> Self {
        Self {
            username: Some(username.to_owned()),
            password: Some(password.to_owned()),
        }
    }

    fn of_fields(query: &Element) -> Self {
        let text = |name| {
            let field = query.child(name, NAMESPACE);
            field.map(|field| field.text().into_owned())
        };
        Self {
            username: text("username"),
            password: text("password"),
        }
    }

    /// Parses a registration form or a password change form. The two have different `FORM_TYPE`s
    /// but the same fields (XEP-0077 §13.4).
    fn of_form(form: &DataForm) -> Result<Self, StanzaError> {
        let known = [
            None,
            Some(NAMESPACE),
            Some("jabber:iq:register:changepassword"),
        ];
        if form.form_type != FormType::Submit || !known.contains(&form.kind()) {
            return Err(Condition::BadRequest.into());
        }
        let text = |name| form.value(name).map(str::to_owned);
        Ok(Self {
            username: text("username"),
            password: text("password"),
        })
    }

    /// Returns the username and password if both are present and not empty (§3.1).
    pub(super) fn complete(self) -> Option<(String, String)> {
        let filled = |text: &String| !text.is_empty();
        Some((self.username.filter(filled)?, self.password.filter(filled)?))
    }
}

/// Builds the form for a new user (§3.1).
pub(super) fn empty(rules: &SignupRules) -> Element {
    let instructions = match rules.min_password_length {
        0 => "Choose a name and a password.".to_owned(),
        min => format!("Choose a name, and a password with at least {min} characters."),
    };
    let instructions = instructions.as_str();
    let form = form(instructions, None);
    query(instructions)
        .with_child(Element::new("username", NAMESPACE))
        .with_child(Element::new("password", NAMESPACE))
        .with_child(form.to_element())
}

/// Builds the redirection to a web page (§5). Conversations would prefer any field to the URL, and Monal shows only the
/// instructions.
pub(super) fn redirection(url: &str) -> Element {
    let link = Element::new("url", OUT_OF_BAND).with_text(url);
    query(&redirection_text(url)).with_child(Element::new("x", OUT_OF_BAND).with_child(link))
}

pub(super) fn redirection_text(url: &str) -> String {
    format!("To register, visit {url}")
}

/// Builds the form for a user who is already registered (§3.1).
pub(super) fn registered(account: &BareJid) -> Element {
    let instructions = "You are already registered. Use this form to change your password.";
    let name = account.local().unwrap_or_default();
    let form = form(instructions, Some(name));
    query(instructions)
        .with_child(Element::new("registered", NAMESPACE))
        .with_child(Element::new("username", NAMESPACE).with_text(name))
        .with_child(Element::new("password", NAMESPACE))
        .with_child(form.to_element())
}

fn query(instructions: &str) -> Element {
    let instructions = Element::new("instructions", NAMESPACE).with_text(instructions);
    Element::new("query", NAMESPACE).with_child(instructions)
}

fn form(instructions: &str, name: Option<&str>) -> DataForm {
    let username = FormField::new("username")
        .with_type(FormFieldType::TextSingle)
        .with_label("Name")
        .required()
        .with_values(name.map(str::to_owned));
    let password = FormField::new("password")
        .with_type(FormFieldType::TextPrivate)
        .with_label("Password")
        .required();
    DataForm::of_kind(FormType::Form, NAMESPACE)
        .with_title("Account")
        .with_instructions(instructions.to_owned())
        .with_field(username)
        .with_field(password)
}
