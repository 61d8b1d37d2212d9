//! Editors for the options of a room or a host, in place of a list of `OPTION=VALUE`.
//!
//! A form carries the values that it was filled with, and only the options that differ from them are submitted. So it
//! does not undo what somebody else has changed in the meantime.

use maud::{Markup, html};
use rookery_stanza::BareJid;
use rookery_stanza::payload::data_form::{FormField, FormFieldType};

use super::context::{ConsoleContext, Fields as _};
use super::format::{label, with_code};
use super::{ConsoleRequest, TextPairs};
use crate::error::{AdminError, AdminResult};

/// An option of a room or a host.
#[derive(Clone, Debug, Default)]
pub struct OptionField {
    /// The name in `OPTION=VALUE`. The part before its last dot is the option's group.
    pub name: String,
    /// The label; if absent, it derives from the name.
    pub label: Option<String>,
    /// The help text.
    pub help: String,
    /// The kind of input.
    pub kind: OptionKind,
    /// The values that the option is limited to.
    pub choices: Vec<OptionChoice>,
    /// The current values.
    pub values: Vec<String>,
}

/// The kind of input that edits an option.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OptionKind {
    /// One line of text.
    #[default]
    Text,
    /// Text that is never shown.
    Secret,
    /// An integer that is not negative.
    Number,
    /// `true` or `false`.
    Switch,
    /// One of the choices.
    Choice,
    /// Any number of the choices.
    Choices,
    /// Any number of values, one on each line.
    Lines,
}

/// A value that an option may have.
#[derive(Clone, Debug)]
pub struct OptionChoice {
    value: String,
    label: String,
}

impl OptionChoice {
    /// A value, and the text that stands for it.
    pub fn new(value: &str, label: &str) -> Self {
        Self {
            value: value.to_owned(),
            label: label.to_owned(),
        }
    }
}

impl OptionField {
    fn label(&self) -> String {
        let short = || label(self.name.rsplit('.').next().unwrap_or_default());
        self.label.clone().unwrap_or_else(short)
    }

    fn group(&self) -> &str {
        self.name.rsplit_once('.').map_or("", |(group, _)| group)
    }

    /// The current values as a browser submits them, one on each line.
    fn current(&self) -> String {
        match self.kind {
            OptionKind::Secret => String::new(),
            OptionKind::Switch => self
                .values
                .iter()
                .any(|it| it == "1" || it == "true")
                .to_string(),
            OptionKind::Choices => {
                let chosen = self
                    .choices
                    .iter()
                    .filter(|it| self.values.contains(&it.value));
                lines(chosen.map(|it| it.value.as_str()))
            }
            OptionKind::Lines => lines(&self.values),
            _ => self.values.concat().trim().replace(['\r', '\n'], " "),
        }
    }

    /// The values that a submitted form was filled with, and those that the user has entered.
    fn submitted(&self, request: &ConsoleRequest) -> Option<(String, String)> {
        let former = request
            .value(&format!("was.{}", self.name))
            .filter(|_| request.is_post)?;
        let input = format!("option.{}", self.name);
        let mut entered = request
            .pairs
            .iter()
            .filter(|(name, _)| *name == input)
            .map(|(_, it)| it.as_str());
        let entered = match self.kind {
            OptionKind::Switch => entered.next().is_some().to_string(),
            _ => lines(entered),
        };
        Some((lines([former]), entered))
    }

    fn input(&self, request: &ConsoleRequest) -> Markup {
        let (former, value) = self
            .submitted(request)
            .unwrap_or_else(|| (self.current(), self.current()));
        let name = format!("option.{}", self.name);
        let is_set = self.values.iter().any(|it| !it.is_empty());
        html! {
            div.option {
                input type="hidden" name={ "was." (self.name) } value=(former);
                div { label for=(name) { (self.label()) } small { (with_code(&self.help)) } }
                @match self.kind {
                    OptionKind::Text => { input id=(name) name=(name) value=(value); }
                    OptionKind::Number => { input id=(name) name=(name) type="number" min="0" value=(value) placeholder="Default"; }
                    OptionKind::Secret => {
                        input id=(name) name=(name) type="password" autocomplete="new-password" required[!value.is_empty()]
                            placeholder=(if is_set { "Unchanged" } else { "Not set" });
                    }
                    OptionKind::Switch => { input id=(name) name=(name) type="checkbox" checked[value == "true"]; }
                    OptionKind::Lines => textarea id=(name) name=(name) rows="3" placeholder="One on each line" { (value) },
                    OptionKind::Choice => select id=(name) name=(name) {
                        @if self.choices.iter().all(|it| it.value != value) { option selected { (value) } }
                        @for it in &self.choices { option value=(it.value) selected[it.value == value] { (it.label) } }
                    },
                    OptionKind::Choices => div role="group" aria-label=(self.label()) {
                        @for it in &self.choices {
                            label.choice { input name=(name) type="checkbox" value=(it.value) checked[value.lines().any(|line| line == it.value)]; (it.label) }
                        }
                    },
                }
            }
        }
    }
}

fn lines(texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let texts: Vec<_> = texts.into_iter().collect();
    let lines = texts
        .iter()
        .flat_map(|it| it.as_ref().lines())
        .map(str::trim);
    lines
        .filter(|it| !it.is_empty())
        .collect::<Vec<_>>()
        .join("\n")
}

/// Reads the options that an operation changes. There are none if it has no editor, or the request names no subject.
pub(super) async fn options(
    cx: &ConsoleContext<'_>,
    operation: &str,
) -> AdminResult<Vec<OptionField>> {
    match (operation, cx.request.text("jid"), cx.request.text("host")) {
        ("configure_room", Some(room), _) => room_options(cx, room).await,
        ("configure_host", _, Some(_)) => host_options(cx).await,
        ("add_host", ..) => Ok((cx.services().node()?.console.host_options)()),
        _ => Ok(Vec::new()),
    }
}

/// Whether an operation only edits the options of something that exists.
pub(super) fn is_editor(operation: &str, options: &[OptionField]) -> bool {
    operation != "add_host" && !options.is_empty()
}

async fn room_options(cx: &ConsoleContext<'_>, room: &str) -> AdminResult<Vec<OptionField>> {
    // The operation checks the user's access and hides the password. The room's form adds types and labels.
    let listed = cx.read("list_room_options", &[]).await?;
    let room = BareJid::parse(room).map_err(|error| AdminError::invalid("jid", error))?;
    let form = cx.services().rooms()?.configuration(&room).await?;
    let options = listed.rows("options").iter().map(|row| {
        let name = row.text("option");
        let field = form
            .field(&format!("muc#roomconfig_{name}"))
            .or_else(|| form.field(name));
        let choices = field.iter().flat_map(|it| &it.options);
        OptionField {
            name: name.to_owned(),
            label: row.field("description").as_str().map(str::to_owned),
            help: String::new(),
            kind: field.map(kind).unwrap_or_default(),
            choices: choices
                .map(|it| OptionChoice::new(&it.value, it.label.as_ref().unwrap_or(&it.value)))
                .collect(),
            values: row.texts("values"),
        }
    });
    Ok(options.collect())
}

/// The input for a field type of XEP-0004 §3.3.
fn kind(field: &FormField) -> OptionKind {
    match field.field_type.unwrap_or_default() {
        FormFieldType::Boolean => OptionKind::Switch,
        FormFieldType::ListSingle => OptionKind::Choice,
        FormFieldType::ListMulti => OptionKind::Choices,
        FormFieldType::JidMulti | FormFieldType::TextMulti => OptionKind::Lines,
        FormFieldType::TextPrivate => OptionKind::Secret,
        _ => OptionKind::Text,
    }
}

async fn host_options(cx: &ConsoleContext<'_>) -> AdminResult<Vec<OptionField>> {
    let host = cx.read("show_host", &[]).await?;
    let known = (cx.services().node()?.console.host_options)();
    let options = known.into_iter().filter_map(|option| {
        let row = host
            .rows("options")
            .iter()
            .find(|it| it.text("option") == option.name)?;
        Some(OptionField {
            values: vec![row.text("value").to_owned()],
            ..option
        })
    });
    Ok(options.collect())
}

pub(super) fn inputs(request: &ConsoleRequest, options: &[OptionField]) -> Markup {
    let mut group = "";
    html! {
        @for option in options {
            @if option.label.is_none() && std::mem::replace(&mut group, option.group()) != option.group() { h3 { (label(group)) } }
            (option.input(request))
        }
    }
}

/// The options that the user has changed, as values of the field `options`.
pub(super) fn changes(request: &ConsoleRequest, options: &[OptionField]) -> TextPairs {
    let mut changes = Vec::new();
    for option in options {
        if let Some((_, entered)) = option
            .submitted(request)
            .filter(|(former, entered)| former != entered)
        {
            let assign = |value| ("options".to_owned(), format!("{}={value}", option.name));
            changes.extend(entered.split('\n').map(assign));
        }
    }
    changes
}
