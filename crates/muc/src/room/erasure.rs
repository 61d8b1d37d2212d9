//! Erasing what somebody has said in a room: everybody his own, administrators also that of others.

use rookery_stanza::payload::command::Command;
use rookery_stanza::payload::data_form::{Field, FieldType, Form, FormType};
use rookery_stanza::{Condition, Jid, RowId, Stanza};
use rookery_xml::Element;

use super::commands::bad_payload;
use super::moderation::{moderated_by, notice, tombstone};
use super::step::{Effect, Erasure, Moderation, Step};
use super::{Refused, Room, refuse};
use crate::affiliation::Affiliation;

/// The command.
pub(crate) const NODE: &str = "urn:rookery:muc:erase-messages";
/// Whose messages.
const WHOSE: &str = "jid";
/// Clients are told of so many messages, the newest; the archive has none.
const TOLD: usize = 100;

/// Whoever asks sees his own address in it.
pub(super) fn form(from: &Jid) -> Form {
    let whose = Field::new(WHOSE)
        .with_type(FieldType::JidSingle)
        .with_label("Whose messages are erased, for good")
        .with_value(from.bare().to_string());
    let form = Form::of_kind(FormType::Form, NODE).with_title("Erase somebody's messages");
    form.with_field(whose.required())
}

impl Room {
    /// Has the messages erased; the request is answered with `done` then.
    pub(super) fn erase(
        &mut self,
        form: &Form,
        (request, done): (&Stanza, Element),
        from: &Jid,
        now: u64,
        step: &mut Step,
    ) -> Refused {
        let own = self.affiliation(from);
        let account = form.value(WHOSE).and_then(|jid| self.account_of(jid));
        let account = match account {
            Some(account) => account,
            // Another error would tell outsiders which nicknames are in use.
            None if !self.is_insider(from) => return refuse(Condition::Forbidden),
            None => return bad_payload(),
        };
        let is_above = own == Affiliation::Owner
            || (own == Affiliation::Admin && self.affiliations.of(&account) < own);
        if account != from.bare() && !is_above {
            return refuse(Condition::Forbidden);
        }
        let by = self.occupants.of(from);
        let by = by.map_or_else(|| self.jid.to_jid(), |it| it.address.clone());
        let moderated = moderated_by(&by, &self.occupant_id(&from.bare()));
        step.then.push(Effect::Erase(Box::new(Erasure {
            occupant: self.occupant_id(&account),
            tombstone: tombstone("", now, Some(moderated.clone())),
            moderated,
            by,
            request: request.clone(),
            done,
        })));
        Ok(())
    }

    /// These messages are not in the archive any more.
    pub(crate) fn erased(&mut self, rows: &[RowId], erasure: Erasure) -> Vec<Step> {
        for row in rows {
            self.retracted(*row);
        }
        let told = rows.iter().skip(rows.len().saturating_sub(TOLD));
        let told = told.map(|row| {
            self.moderated(
                *row,
                Moderation {
                    request: None,
                    notice: notice(&self.jid, *row, &erasure.moderated, None),
                    by: erasure.by.clone(),
                },
            )
        });
        let mut steps: Vec<Step> = told.collect();
        let note = Command::note(format!("{} messages are erased", rows.len()));
        let mut last = Step::default();
        last.send(
            erasure
                .request
                .result_reply(Some(erasure.done.with_child(note))),
        );
        steps.push(last);
        steps
    }
}

/// What the service itself asks a room for, as an operator wants it.
pub(crate) fn command(account: &str) -> Element {
    let whose = Field::new(WHOSE).with_value(account.to_owned());
    let form = Form::of_kind(FormType::Submit, NODE).with_field(whose);
    Element::new(Command::NAME, rookery_stanza::ns::COMMANDS)
        .with_attribute("node", NODE)
        .with_child(form.to_element())
}
