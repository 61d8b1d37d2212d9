//! XEP-0317: Hats.

use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType, table};
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_storage::removal;
use rookery_xml::Element;
use sha1::{Digest, Sha1};

use super::commands::{AdHocCommandStage, RoomAdHocCommand, bad_payload};
use super::presence::{MucPresenceAnnotations, status};
use super::record::HatRecord;
use super::step::{RoomInputOutcome, RoomIqEffectCollector};
use super::{Room, refuse};
use crate::ns;

/// Maximum number of hats per room.
const MAX_HATS: usize = 100;
/// Maximum size of a hat's title, and of its URI.
const MAX_FIELD_BYTES: usize = 1000;

const TITLE: &str = "hats#title";
const URI: &str = "hats#uri";
const HUE: &str = "hats#hue";
const JID: &str = "hats#jid";

/// The hats of a room by their URIs.
#[derive(Clone, Debug, Default)]
pub(crate) struct RoomHats(BTreeMap<Box<str>, Hat>);

/// A hat (XEP-0317: a badge shown next to an occupant), and the accounts that it is assigned to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Hat {
    pub(crate) title: String,
    /// The hue of the hat's colour, in degrees.
    pub(crate) hue: Option<String>,
    pub(crate) wearers: BTreeSet<BareJid>,
}

// === impl RoomHats ===

impl RoomHats {
    pub(crate) fn put(&mut self, uri: &str, hat: Hat) {
        self.0.insert(uri.into(), hat);
    }

    /// The `<hats/>` element for an account's presence, if it has any hats.
    pub(crate) fn of(&self, account: &BareJid) -> Option<Element> {
        let own = self
            .0
            .iter()
            .filter(|(_, hat)| hat.wearers.contains(account));
        let own = own.map(|(uri, hat)| {
            let element = Element::new("hat", ns::HATS)
                .with_attribute("title", hat.title.clone())
                .with_attribute("uri", uri.to_string());
            match &hat.hue {
                Some(hue) => element.with_attribute("hue", hue.clone()),
                None => element,
            }
        });
        let own: Vec<Element> = own.collect();
        let hats = Element::new("hats", ns::HATS);
        (!own.is_empty()).then(|| own.into_iter().fold(hats, Element::with_child))
    }

    /// A hash of the room's hat definitions, by which clients detect that they changed (XEP-0317 §2).
    pub(crate) fn hash(&self) -> Option<String> {
        let mut hash = Sha1::new();
        for (uri, Hat { title, hue, .. }) in &self.0 {
            for text in [&**uri, title, hue.as_deref().unwrap_or_default()] {
                hash.update(text.as_bytes());
                hash.update(b"\0");
            }
        }
        (!self.0.is_empty()).then(|| data_encoding::HEXLOWER.encode(&hash.finalize()))
    }

    fn table(&self) -> Element {
        let rows = self.0.iter().map(|(uri, hat)| {
            let hue = hat.hue.clone().unwrap_or_default();
            vec![hat.title.clone(), uri.to_string(), hue]
        });
        let columns = [(TITLE, "Title"), (URI, "URI"), (HUE, "Hue")];
        table(ns::HATS_COMMANDS, "Hats", &columns, rows)
    }

    fn assignment_table(&self) -> Element {
        let rows = self.0.iter().flat_map(|(uri, hat)| {
            let hue = hat.hue.clone().unwrap_or_default();
            let row = move |wearer: &BareJid| {
                vec![
                    wearer.to_string(),
                    uri.to_string(),
                    hat.title.clone(),
                    hue.clone(),
                ]
            };
            hat.wearers.iter().map(row)
        });
        let columns = [
            (JID, "Address"),
            (URI, "URI"),
            (TITLE, "Title"),
            (HUE, "Hue"),
        ];
        table(ns::HATS_COMMANDS, "Who has which hat", &columns, rows)
    }

    /// Builds the form field that lists the room's hats for selection.
    fn selection_field(&self) -> FormField {
        let field = FormField::new(URI).with_type(FormFieldType::ListSingle);
        let field = field.with_label("Hat").required();
        self.0.iter().fold(field, |field, (uri, hat)| {
            field.with_option(hat.title.clone(), uri.to_string())
        })
    }
}

// === impl Room ===

impl Room {
    /// Executes an ad-hoc command that manages hats (XEP-0317). The presence updates that it causes are sent after the
    /// command's response.
    pub(super) fn manage_hats(
        &mut self,
        command: RoomAdHocCommand,
        form: Option<&DataForm>,
        split: &mut RoomIqEffectCollector<'_>,
    ) -> Result<AdHocCommandStage, Box<StanzaError>> {
        let form = match (command, form) {
            (RoomAdHocCommand::ListHats, _) => {
                return Ok(AdHocCommandStage::Done(Some(self.hats.table())));
            }
            (RoomAdHocCommand::ListAssignedHats, _) => {
                return Ok(AdHocCommandStage::Done(Some(self.hats.assignment_table())));
            }
            (_, None) => return Ok(AdHocCommandStage::NeedsForm(self.hats_form(command))),
            (_, Some(form)) => form,
        };
        let uri = form.value(URI).map(str::trim).unwrap_or_default();
        let known = self.hats.0.get(uri).cloned();
        if command == RoomAdHocCommand::CreateHat {
            let hat = new_hat(uri, form, known.unwrap_or_default())?;
            if self.hats.0.len() >= MAX_HATS && !self.hats.0.contains_key(uri) {
                return refuse(Condition::ResourceConstraint);
            }
            let wearers = hat.wearers.clone();
            self.write_hat(uri, hat, split.main);
            self.broadcast_codes(&[status::CONFIGURATION_CHANGED], split.deferred);
            self.broadcast_hats(&wearers, split.deferred);
            return Ok(AdHocCommandStage::Done(None));
        }
        let Some(mut hat) = known else {
            return refuse(Condition::ItemNotFound);
        };
        if command == RoomAdHocCommand::DestroyHat {
            self.hats.0.remove(uri);
            split.main.remove(HatRecord::KIND, uri);
            self.broadcast_codes(&[status::CONFIGURATION_CHANGED], split.deferred);
            self.broadcast_hats(&hat.wearers, split.deferred);
            return Ok(AdHocCommandStage::Done(None));
        }
        let Some(account) = form.value(JID).and_then(|jid| self.account_of(jid)) else {
            return bad_payload();
        };
        let has_changed = if command == RoomAdHocCommand::AssignHat {
            if hat.wearers.len() >= self.shared_config.config.get().max_affiliations {
                return refuse(Condition::ResourceConstraint);
            }
            hat.wearers.insert(account.clone())
        } else {
            hat.wearers.remove(&account)
        };
        if has_changed {
            self.write_hat(uri, hat, split.main);
            self.broadcast_hats(&BTreeSet::from([account]), split.deferred);
        }
        Ok(AdHocCommandStage::Done(None))
    }

    fn hats_form(&self, command: RoomAdHocCommand) -> DataForm {
        let form = |title| DataForm::of_kind(FormType::Form, ns::HATS_COMMANDS).with_title(title);
        let line = |name, label| {
            FormField::new(name)
                .with_type(FormFieldType::TextSingle)
                .with_label(label)
        };
        let who = FormField::new(JID)
            .with_type(FormFieldType::JidSingle)
            .with_label("Address")
            .required();
        match command {
            RoomAdHocCommand::CreateHat => form("Create or change a hat")
                .with_field(line(TITLE, "Title").required())
                .with_field(line(URI, "URI that no other hat has").required())
                .with_field(line(HUE, "Hue of its colour, from 0 to 360")),
            RoomAdHocCommand::DestroyHat => {
                form("Destroy a hat").with_field(self.hats.selection_field())
            }
            RoomAdHocCommand::AssignHat => form("Give somebody a hat")
                .with_field(who)
                .with_field(self.hats.selection_field()),
            _ => form("Take a hat from somebody")
                .with_field(who)
                .with_field(self.hats.selection_field()),
        }
    }

    /// Resolves a real JID or an occupant JID to an account.
    pub(super) fn account_of(&self, jid: &str) -> Option<BareJid> {
        let jid = Jid::parse(jid.trim()).ok()?;
        match jid.resource().filter(|_| jid.bare() == self.jid) {
            Some(nick) => Some(self.occupants.named(nick)?.account.clone()),
            None => Some(jid.bare()),
        }
    }

    /// Unassigns all hats from a deleted account.
    pub(super) fn unassign_all_hats(&mut self, account: &BareJid, step: &mut RoomInputOutcome) {
        let hats = self.hats.0.clone().into_iter();
        for (uri, mut hat) in hats.filter(|(_, hat)| hat.wearers.contains(account)) {
            hat.wearers.remove(account);
            self.write_hat(&uri, hat, step);
        }
    }

    pub(super) fn write_hat(&mut self, uri: &str, hat: Hat, step: &mut RoomInputOutcome) {
        let found_by = hat
            .wearers
            .iter()
            .map(removal::account_search_term)
            .collect();
        step.put_with(HatRecord::KIND, uri, &HatRecord::of(&hat), found_by);
        self.hats.put(uri, hat);
    }

    /// Broadcasts the presence of the occupants with these accounts, so that everyone sees their
    /// current hats (XEP-0317).
    fn broadcast_hats(&self, accounts: &BTreeSet<BareJid>, after: &mut RoomInputOutcome) {
        let there = self.occupants.iter();
        for occupant in there.filter(|it| accounts.contains(&it.account)) {
            if let Some(client) = occupant.displayed_client() {
                self.announce(occupant, client, &MucPresenceAnnotations::default(), after);
            }
        }
    }
}

/// Validates a submitted form and builds the hat (XEP-0317) that it describes. `known` is the hat's
/// previous version, whose assignments to accounts are kept.
fn new_hat(uri: &str, form: &DataForm, known: Hat) -> Result<Hat, Box<StanzaError>> {
    let title = form.value(TITLE).map(str::trim).unwrap_or_default();
    let hue = form.value(HUE).map(str::trim).filter(|hue| !hue.is_empty());
    let is_angle = |hue: &str| {
        hue.parse()
            .is_ok_and(|hue: f32| (0.0..=360.0).contains(&hue))
    };
    let is_uri = uri.contains(':') && !uri.contains(|c: char| c.is_whitespace() || c.is_control());
    let fits = !title.is_empty() && title.len() <= MAX_FIELD_BYTES && uri.len() <= MAX_FIELD_BYTES;
    if !is_uri || !fits || !hue.is_none_or(is_angle) {
        return bad_payload();
    }
    Ok(Hat {
        title: title.to_owned(),
        hue: hue.map(str::to_owned),
        ..known
    })
}
