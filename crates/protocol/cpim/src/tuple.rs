//! The presence of one device, and its mapping to a presence stanza (RFC 3922 §5, RFC 8048 §6).

use rookery_stanza::{BareJid, Jid, PresenceType, Stanza, StanzaType, ns};
use rookery_xml::Element;

use crate::LocalisedText;

/// Maximum number of status texts (one per language) that are kept for a device.
const MAX_NOTES: usize = 4;

/// Maximum length of a status text. A longer text is truncated, because a SIP NOTIFY may have to
/// fit into one UDP datagram.
const MAX_NOTE_CHARACTERS: usize = 256;

/// A device's availability, from most to least available. Combines the PIDF status (`open` or
/// `closed`) with XMPP's `<show/>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Availability {
    /// Online, and interested in chatting.
    Chat,
    /// Online (PIDF status `open`).
    Available,
    /// Online, but temporarily away.
    Away,
    /// Online, but away for a long time.
    ExtendedAway,
    /// Online, but busy.
    DoNotDisturb,
    /// Offline (PIDF status `closed`).
    Unavailable,
}

/// The presence of one device: a PIDF `<tuple/>`, or the presence stanza of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresenceTuple {
    /// The XMPP resource; `None` for the user as a whole.
    pub resource: Option<String>,
    /// Whether and how the device is available.
    pub availability: Availability,
    /// The status texts.
    pub notes: Vec<LocalisedText>,
    /// The XMPP priority, from 0 to 127. Negative priorities are not mapped (RFC 3922 §5.1.7).
    pub priority: Option<u8>,
}

// === impl Availability ===

impl Availability {
    /// The text of the `<show/>` element (RFC 6121 §4.7.2.1).
    pub(crate) fn show(self) -> Option<&'static str> {
        match self {
            Self::Chat => Some("chat"),
            Self::Away => Some("away"),
            Self::ExtendedAway => Some("xa"),
            Self::DoNotDisturb => Some("dnd"),
            Self::Available | Self::Unavailable => None,
        }
    }

    pub(crate) fn from_show(show: &str) -> Option<Self> {
        let all = [
            Self::Chat,
            Self::Away,
            Self::ExtendedAway,
            Self::DoNotDisturb,
        ];
        all.into_iter().find(|it| it.show() == Some(show.trim()))
    }
}

// === impl PresenceTuple ===

impl PresenceTuple {
    /// Creates a tuple without status text or priority.
    pub fn new(resource: Option<String>, availability: Availability) -> Self {
        Self {
            resource,
            availability,
            notes: Vec::new(),
            priority: None,
        }
    }

    /// Whether the device is online (PIDF status `open`), even if it is away or busy.
    pub fn is_open(&self) -> bool {
        self.availability != Availability::Unavailable
    }

    /// Converts an available or unavailable presence stanza to a tuple; `None` for other stanzas.
    /// Extension elements are dropped (RFC 3922 §5.1.8).
    pub fn from_stanza(presence: &Stanza) -> Option<Self> {
        let children = presence.children().ok()?;
        let text = |name| Some(children.iter().find(|it| it.is(name, ns::CLIENT))?.text());
        let availability = match presence.kind {
            StanzaType::Presence(PresenceType::Unavailable) => Availability::Unavailable,
            StanzaType::Presence(PresenceType::Available) => text("show")
                .and_then(|show| Availability::from_show(&show))
                .unwrap_or(Availability::Available),
            _ => return None,
        };
        let resource = presence.from.as_ref().and_then(Jid::resource);
        let priority = text("priority").and_then(|it| it.trim().parse::<i8>().ok());
        let tuple = Self {
            priority: priority.and_then(|it| u8::try_from(it).ok()),
            ..Self::new(resource.map(str::to_owned), availability)
        };
        Some(tuple.with_notes(LocalisedText::all(&children, "status", ns::CLIENT)))
    }

    /// Sets the status texts: at most one per language (RFC 6121 §4.7.2.2), and cut to the size limits.
    pub(crate) fn with_notes(mut self, notes: Vec<LocalisedText>) -> Self {
        for mut note in notes {
            let is_new = self.notes.iter().all(|it| it.language != note.language);
            if is_new && !note.text.is_empty() && self.notes.len() < MAX_NOTES {
                note.text = note.text.chars().take(MAX_NOTE_CHARACTERS).collect();
                self.notes.push(note);
            }
        }
        self
    }

    /// Builds the presence stanza that `user` sends from this device. The stanza has no `to` yet.
    pub fn to_stanza(&self, user: &BareJid) -> Stanza {
        let kind = if self.is_open() {
            PresenceType::Available
        } else {
            PresenceType::Unavailable
        };
        let child = |name, text: &str| Element::new(name, ns::CLIENT).with_text(text);
        let show = self.availability.show().map(|it| child("show", it));
        let notes = self.notes.iter().map(|it| it.to_element("status"));
        let priority = self.priority.map(|it| child("priority", &it.to_string()));
        let children: Vec<_> = show.into_iter().chain(notes).chain(priority).collect();
        let full = self
            .resource
            .as_ref()
            .and_then(|it| user.with_resource(it).ok());
        let from = full.unwrap_or_else(|| user.to_jid());
        Stanza::presence(kind)
            .with_from(from)
            .with_payloads(&children)
    }
}
