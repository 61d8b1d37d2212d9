//! XEP-0050: Ad-Hoc Commands.
//!
//! Every command of this server has at most one form. The server therefore keeps no state between a command's
//! requests, and accepts any `sessionid`.

use rookery_xml::Element;

use crate::ns;
use crate::payload::data_form::{DataForm, FormType};
use crate::{Condition, StanzaError};

/// A request to execute a command (§2.4).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdHocCommandPayload {
    /// The node that identifies the command.
    pub node: Box<str>,
    /// The id of the command session; `None` in the first request of a session.
    pub session: Option<Box<str>>,
    /// Whether the requester cancels the command.
    pub is_canceled: bool,
    /// The submitted form.
    pub form: Option<DataForm>,
}

/// The status of a command (§3.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdHocCommandStatus {
    /// The requester must submit a form.
    Executing,
    /// The command has finished.
    Completed,
    /// The requester cancelled the command.
    Canceled,
}

/// Why a command request is invalid (§3.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdHocCommandError {
    /// The request has no `node`, so it names no command.
    #[error("the ad-hoc command has no 'node' attribute")]
    NoNode,
    /// The request's `action` attribute is unknown.
    #[error("the ad-hoc command's action is unknown")]
    MalformedAction,
    /// The request asks for the previous stage, but commands here have at most one form.
    #[error("the ad-hoc command has no earlier stage to go back to")]
    BadAction,
    /// The request's `sessionid` attribute is empty.
    #[error("the ad-hoc command's session id is empty")]
    BadSession,
    /// The submitted form is invalid.
    #[error("the form is incomplete or has an invalid value")]
    BadPayload,
}

impl AdHocCommandPayload {
    /// The name of the `<command/>` element.
    pub const NAME: &'static str = "command";

    /// Parses a `<command/>`.
    ///
    /// # Errors
    /// See [`AdHocCommandError`].
    pub fn parse(command: &Element) -> Result<Self, AdHocCommandError> {
        let node = command.attribute("node").ok_or(AdHocCommandError::NoNode)?;
        let is_canceled = match command.attribute("action") {
            None | Some("execute" | "next" | "complete") => false,
            Some("cancel") => true,
            Some("prev") => return Err(AdHocCommandError::BadAction),
            Some(_) => return Err(AdHocCommandError::MalformedAction),
        };
        let session = command.attribute("sessionid");
        if session == Some("") {
            return Err(AdHocCommandError::BadSession);
        }
        let form = DataForm::child_of(command).map_err(|_| AdHocCommandError::BadPayload)?;
        // A cancelled form may still have its fields, which must not be acted on (XEP-0004 §3.1).
        let is_canceled = is_canceled
            || form
                .as_ref()
                .is_some_and(|it| it.form_type == FormType::Cancel);
        Ok(Self {
            node: node.into(),
            session: session.map(Into::into),
            is_canceled,
            form: form.filter(|_| !is_canceled),
        })
    }

    /// Builds the reply with this payload. Uses `new_session` as the session id if the request had none.
    pub fn answer(
        &self,
        status: AdHocCommandStatus,
        new_session: &str,
        payload: impl IntoIterator<Item = Element>,
    ) -> Element {
        let session = self.session.as_deref().unwrap_or(new_session);
        let answer = Element::new(Self::NAME, ns::COMMANDS)
            .with_attribute("node", self.node.to_string())
            .with_attribute("sessionid", session.to_owned())
            .with_attribute("status", status.as_str());
        let complete = Element::new("complete", ns::COMMANDS);
        let actions = Element::new("actions", ns::COMMANDS)
            .with_attribute("execute", "complete")
            .with_child(complete);
        let actions = (status == AdHocCommandStatus::Executing).then_some(actions);
        let payload = actions.into_iter().chain(payload);
        payload.fold(answer, Element::with_child)
    }

    /// Builds a `<note/>` (§3.3) that tells the user the outcome.
    pub fn note(text: impl Into<String>) -> Element {
        let note = Element::new("note", ns::COMMANDS).with_attribute("type", "info");
        note.with_text(text.into())
    }
}

impl AdHocCommandStatus {
    /// The status as written in the `status` attribute.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Executing => "executing",
            Self::Completed => "completed",
            Self::Canceled => "canceled",
        }
    }
}

impl From<AdHocCommandError> for StanzaError {
    fn from(error: AdHocCommandError) -> Self {
        let specific = match error {
            AdHocCommandError::NoNode => None,
            AdHocCommandError::MalformedAction => Some("malformed-action"),
            AdHocCommandError::BadAction => Some("bad-action"),
            AdHocCommandError::BadSession => Some("bad-sessionid"),
            AdHocCommandError::BadPayload => Some("bad-payload"),
        };
        let general = Self::new(Condition::BadRequest).with_text(error.to_string());
        match specific {
            Some(name) => general.with_application(Element::new(name, ns::COMMANDS)),
            None => general,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(attributes: &str) -> Result<AdHocCommandPayload, AdHocCommandError> {
        let xml = format!("<command xmlns='http://jabber.org/protocol/commands' {attributes}/>");
        AdHocCommandPayload::parse(&Element::parse_str(&xml).unwrap())
    }

    #[test]
    fn command_session_keeps_its_id_and_lists_its_actions_s3_1() {
        let first = parse("node='list' action='execute'").unwrap();
        let answer = first.answer(AdHocCommandStatus::Executing, "s1", None);
        let expected = "<command xmlns='http://jabber.org/protocol/commands' node='list' sessionid='s1' \
            status='executing'><actions execute='complete'><complete/></actions></command>";
        assert_eq!(answer.to_bytes(ns::CLIENT), expected.as_bytes());
        let second = parse("node='list' sessionid='s1' action='complete'").unwrap();
        let answer = second.answer(
            AdHocCommandStatus::Completed,
            "s2",
            [AdHocCommandPayload::note("a < b")],
        );
        let expected = "<command xmlns='http://jabber.org/protocol/commands' node='list' sessionid='s1' \
            status='completed'><note type='info'>a &lt; b</note></command>";
        assert_eq!(answer.to_bytes(ns::CLIENT), expected.as_bytes());
        assert!(parse("node='list' action='cancel'").unwrap().is_canceled);
    }

    #[test]
    fn a_cancelled_form_cancels_the_command() {
        let xml = "<command xmlns='http://jabber.org/protocol/commands' node='delete' action='complete'>\
            <x xmlns='jabber:x:data' type='cancel'><field var='a'><value>b</value></field></x></command>";
        let command = AdHocCommandPayload::parse(&Element::parse_str(xml).unwrap()).unwrap();
        assert!(command.is_canceled && command.form.is_none());
    }

    #[test]
    fn invalid_commands_get_the_error_of_s3_4() {
        for (attributes, specific) in [
            ("", None),
            ("node='list' action='jump'", Some("malformed-action")),
            ("node='list' action='prev'", Some("bad-action")),
            ("node='list' sessionid=''", Some("bad-sessionid")),
        ] {
            let error = StanzaError::from(parse(attributes).unwrap_err());
            assert_eq!(error.condition, Condition::BadRequest);
            let application = error.application.as_ref().map(|it| it.name());
            assert_eq!(application, specific, "{attributes}");
        }
    }
}
