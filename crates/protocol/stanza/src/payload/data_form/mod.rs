//! XEP-0004: Data Forms, with the form types of XEP-0068.
//!
//! Result tables (`<reported/>`, `<item/>`; XEP-0004 §3.4) can be written but not parsed.

use crate::{Condition, StanzaError, ns};
use rookery_xml::Element;
use std::borrow::Cow;

/// The field that identifies a form's kind (XEP-0068).
const FORM_TYPE: &str = "FORM_TYPE";

/// Error for a request with an invalid data form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one data form with a valid type")]
pub struct MalformedForm;

impl From<MalformedForm> for StanzaError {
    fn from(error: MalformedForm) -> Self {
        Self::new(Condition::BadRequest).with_text(error.to_string())
    }
}

/// The type of a form (XEP-0004 §3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FormType {
    /// A form to fill in.
    Form,
    /// A submitted form.
    Submit,
    /// A cancelled form.
    Cancel,
    /// A result, or generic data.
    Result,
}

/// The type of a field's data (XEP-0004 §3.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum FormFieldType {
    /// True or false.
    Boolean,
    /// Text to show, not to fill in.
    Fixed,
    /// A field that is not shown to the user, and is submitted unchanged.
    Hidden,
    /// Any number of addresses.
    JidMulti,
    /// One address.
    JidSingle,
    /// Any number of the field's listed options.
    ListMulti,
    /// One of the field's listed options.
    ListSingle,
    /// Lines of text.
    TextMulti,
    /// A line of text that is masked when typed, such as a password.
    TextPrivate,
    /// A single line of text. A missing or unknown field type also means this.
    #[default]
    TextSingle,
}

/// A data form (XEP-0004 §3).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataForm {
    /// The type of the form.
    pub form_type: FormType,
    /// The form's title.
    pub title: Option<Cow<'static, str>>,
    /// Instructions for the user, one entry per paragraph.
    pub instructions: Vec<Cow<'static, str>>,
    /// The fields, in the order in which to show them.
    pub fields: Vec<FormField>,
}

/// A field of a form (XEP-0004 §3.2).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormField {
    /// The field's name in the form; only `fixed` fields may lack one.
    pub var: Option<Cow<'static, str>>,
    /// The type of the field's data; `None` if omitted, as is usual in submitted forms.
    pub field_type: Option<FormFieldType>,
    /// The field's human-readable name.
    pub label: Option<Cow<'static, str>>,
    /// The field's human-readable description.
    pub description: Option<Cow<'static, str>>,
    /// Whether the field must be filled in.
    pub required: bool,
    /// The field's values.
    pub values: Vec<Cow<'static, str>>,
    /// The options of a list field.
    pub options: Vec<FormFieldOption>,
}

/// An option of a list field (XEP-0004 §3.2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FormFieldOption {
    /// The option's human-readable name.
    pub label: Option<Cow<'static, str>>,
    /// The value that is submitted if the option is chosen.
    pub value: Cow<'static, str>,
}

impl FormType {
    /// The form type as written in the `type` attribute.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Form => "form",
            Self::Submit => "submit",
            Self::Cancel => "cancel",
            Self::Result => "result",
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        [Self::Form, Self::Submit, Self::Cancel, Self::Result]
            .into_iter()
            .find(|form_type| form_type.as_str() == name)
    }
}

impl FormFieldType {
    /// All field types.
    const ALL: [Self; 10] = [
        Self::Boolean,
        Self::Fixed,
        Self::Hidden,
        Self::JidMulti,
        Self::JidSingle,
        Self::ListMulti,
        Self::ListSingle,
        Self::TextMulti,
        Self::TextPrivate,
        Self::TextSingle,
    ];

    /// The field type as written in the `type` attribute.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Boolean => "boolean",
            Self::Fixed => "fixed",
            Self::Hidden => "hidden",
            Self::JidMulti => "jid-multi",
            Self::JidSingle => "jid-single",
            Self::ListMulti => "list-multi",
            Self::ListSingle => "list-single",
            Self::TextMulti => "text-multi",
            Self::TextPrivate => "text-private",
            Self::TextSingle => "text-single",
        }
    }

    /// Parses a field type; an unknown one is `text-single` (XEP-0004 §3.3).
    fn from_name(name: &str) -> Self {
        let known = Self::ALL
            .into_iter()
            .find(|field_type| field_type.as_str() == name);
        known.unwrap_or_default()
    }
}

impl DataForm {
    /// An empty form.
    pub fn new(form_type: FormType) -> Self {
        Self {
            form_type,
            title: None,
            instructions: Vec::new(),
            fields: Vec::new(),
        }
    }

    /// Creates a form whose only field is the hidden `FORM_TYPE`, with the value `kind`
    /// (XEP-0068 §4.2).
    pub fn of_kind(form_type: FormType, kind: impl Into<Cow<'static, str>>) -> Self {
        let kind = FormField::new(FORM_TYPE)
            .with_type(FormFieldType::Hidden)
            .with_value(kind);
        Self::new(form_type).with_field(kind)
    }

    /// Sets the form's title.
    pub fn with_title(mut self, title: impl Into<Cow<'static, str>>) -> Self {
        self.title = Some(title.into());
        self
    }

    /// Adds a paragraph of instructions.
    pub fn with_instructions(mut self, instructions: impl Into<Cow<'static, str>>) -> Self {
        self.instructions.push(instructions.into());
        self
    }

    /// Adds a field.
    pub fn with_field(mut self, field: FormField) -> Self {
        self.fields.push(field);
        self
    }

    /// Returns the value of the `FORM_TYPE` field. The field is ignored unless it has the type
    /// `hidden` or the form has the type `submit` (XEP-0068 §4.1, §4.3).
    pub fn kind(&self) -> Option<&str> {
        let field = self.field(FORM_TYPE)?;
        let counts =
            self.form_type == FormType::Submit || field.field_type == Some(FormFieldType::Hidden);
        if counts { field.value() } else { None }
    }

    /// The field of this name.
    pub fn field(&self, var: &str) -> Option<&FormField> {
        self.fields
            .iter()
            .find(|field| field.var.as_deref() == Some(var))
    }

    /// The first value of the field of this name.
    pub fn value(&self, var: &str) -> Option<&str> {
        self.field(var)?.value()
    }

    /// Builds the form's `<x/>` element.
    pub fn to_element(&self) -> Element {
        let mut form =
            Element::new("x", ns::DATA_FORMS).with_attribute("type", self.form_type.as_str());
        if let Some(title) = &self.title {
            form.push(text("title", title));
        }
        for instructions in &self.instructions {
            form.push(text("instructions", instructions));
        }
        for field in &self.fields {
            form.push(field.to_element());
        }
        form
    }

    /// Parses the form in a request, if it has one. An invalid form is an error, because ignoring it would run the
    /// request with defaults that its sender did not ask for.
    ///
    /// # Errors
    /// The form has no known type (XEP-0004 §3.1) or is in the wrong namespace, or there are several.
    pub fn child_of(parent: &Element) -> Result<Option<Self>, MalformedForm> {
        // Treat an `<x/>` in the wrong namespace as a form if it has a `type` or fields, so that it
        // is rejected instead of ignored. Unrelated `<x/>` elements, such as that of XEP-0066, have
        // no `type` and no fields.
        let is_form = |child: &&Element| {
            let has_fields = || child.children().any(|it| it.name() == "field");
            child.is("x", ns::DATA_FORMS)
                || child.name() == "x" && (child.attribute("type").is_some() || has_fields())
        };
        let mut forms = parent.children().filter(is_form);
        match (forms.next(), forms.next()) {
            (None, _) => Ok(None),
            (Some(form), None) => Self::parse(form).map(Some).ok_or(MalformedForm),
            (Some(_), Some(_)) => Err(MalformedForm),
        }
    }

    /// Parses an `<x/>` element. `None` when it is another element, or of no known type.
    pub fn parse(form: &Element) -> Option<Self> {
        if !form.is("x", ns::DATA_FORMS) {
            return None;
        }
        Some(Self {
            form_type: FormType::from_name(form.attribute("type")?)?,
            title: form.child("title", ns::DATA_FORMS).map(owned_text),
            instructions: named(form, "instructions").map(owned_text).collect(),
            fields: named(form, "field").map(FormField::parse).collect(),
        })
    }
}

/// Builds a result table (XEP-0004 §3.4) whose `FORM_TYPE` is `kind`. `columns` holds the name and
/// label of each column.
pub fn table(
    kind: &'static str,
    title: &'static str,
    columns: &[(&'static str, &'static str)],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> Element {
    let reported = Element::new("reported", ns::DATA_FORMS);
    let reported = columns.iter().fold(reported, |reported, (var, label)| {
        reported.with_child(FormField::new(*var).with_label(*label).to_element())
    });
    let form = DataForm::of_kind(FormType::Result, kind).with_title(title);
    let table = form.to_element().with_child(reported);
    rows.into_iter().fold(table, |table, row| {
        let item = Element::new("item", ns::DATA_FORMS);
        let fields = columns.iter().zip(row);
        table.with_child(fields.fold(item, |item, ((var, _), value)| {
            item.with_child(FormField::new(*var).with_value(value).to_element())
        }))
    })
}

impl FormField {
    /// A field without type or value.
    pub fn new(var: impl Into<Cow<'static, str>>) -> Self {
        Self {
            var: Some(var.into()),
            ..Self::default()
        }
    }

    /// Sets the field's type.
    pub fn with_type(mut self, field_type: FormFieldType) -> Self {
        self.field_type = Some(field_type);
        self
    }

    /// Sets the human-readable name.
    pub fn with_label(mut self, label: impl Into<Cow<'static, str>>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Adds a value to the field.
    pub fn with_value(mut self, value: impl Into<Cow<'static, str>>) -> Self {
        self.values.push(value.into());
        self
    }

    /// Adds several values to the field.
    pub fn with_values<Value: Into<Cow<'static, str>>>(
        mut self,
        values: impl IntoIterator<Item = Value>,
    ) -> Self {
        self.values.extend(values.into_iter().map(Into::into));
        self
    }

    /// Adds an option to a list field.
    pub fn with_option(
        mut self,
        label: impl Into<Cow<'static, str>>,
        value: impl Into<Cow<'static, str>>,
    ) -> Self {
        self.options.push(FormFieldOption {
            label: Some(label.into()),
            value: value.into(),
        });
        self
    }

    /// Marks the field as required.
    pub fn required(mut self) -> Self {
        self.required = true;
        self
    }

    /// The field's first value.
    pub fn value(&self) -> Option<&str> {
        self.values.first().map(|value| &**value)
    }

    /// Parses the field's first value as a boolean: `1`, `true`, `0` or `false` (XEP-0004 §3.3).
    /// Returns `None` for a missing or different value.
    pub fn boolean(&self) -> Option<bool> {
        match self.value()? {
            "1" | "true" => Some(true),
            "0" | "false" => Some(false),
            _ => None,
        }
    }

    fn to_element(&self) -> Element {
        let mut field = Element::new("field", ns::DATA_FORMS);
        if let Some(var) = &self.var {
            field.set_attribute("var", var.clone());
        }
        if let Some(field_type) = self.field_type {
            field.set_attribute("type", field_type.as_str());
        }
        if let Some(label) = &self.label {
            field.set_attribute("label", label.clone());
        }
        if let Some(description) = &self.description {
            field.push(text("desc", description));
        }
        if self.required {
            field.push(Element::new("required", ns::DATA_FORMS));
        }
        for value in &self.values {
            field.push(text("value", value));
        }
        for option in &self.options {
            field.push(option.to_element());
        }
        field
    }

    fn parse(field: &Element) -> Self {
        Self {
            var: field.attribute("var").map(owned),
            field_type: field.attribute("type").map(FormFieldType::from_name),
            label: field.attribute("label").map(owned),
            description: field.child("desc", ns::DATA_FORMS).map(owned_text),
            required: field.child("required", ns::DATA_FORMS).is_some(),
            values: named(field, "value").map(owned_text).collect(),
            options: named(field, "option")
                .filter_map(FormFieldOption::parse)
                .collect(),
        }
    }
}

impl FormFieldOption {
    fn to_element(&self) -> Element {
        let option = Element::new("option", ns::DATA_FORMS).with_child(text("value", &self.value));
        match &self.label {
            Some(label) => option.with_attribute("label", label.clone()),
            None => option,
        }
    }

    fn parse(option: &Element) -> Option<Self> {
        let value = owned_text(option.child("value", ns::DATA_FORMS)?);
        Some(Self {
            label: option.attribute("label").map(owned),
            value,
        })
    }
}

/// The children of `parent` that have this name in the data forms namespace.
fn named<'a>(parent: &'a Element, name: &'static str) -> impl Iterator<Item = &'a Element> {
    parent
        .children()
        .filter(move |child| child.is(name, ns::DATA_FORMS))
}

/// An element that has only text.
fn text(name: &'static str, text: &str) -> Element {
    Element::new(name, ns::DATA_FORMS).with_text(text)
}

fn owned(text: &str) -> Cow<'static, str> {
    Cow::Owned(text.to_owned())
}

fn owned_text(element: &Element) -> Cow<'static, str> {
    Cow::Owned(element.text().into_owned())
}

#[cfg(test)]
mod tests;
