//! Finds the versions of a corrected message (XEP-0308). Clients show them as one, so a retraction covers them all.

use std::collections::HashSet;

use rookery_stanza::Stanza;

use super::is_sent_by;
use crate::ns;

/// The versions of one message that a search has found so far.
#[derive(Debug)]
pub(crate) struct MessageVersions {
    /// The author's occupant id.
    author: String,
    /// The ids that the author gave the versions. Some clients name the previous correction instead of the original.
    ids: HashSet<String>,
    lacks_original: bool,
}

impl MessageVersions {
    /// Starts with one version; `None` for a message without an author.
    pub(crate) fn of(message: &Stanza) -> Option<Self> {
        let author = message.child("occupant-id", ns::OCCUPANT_ID).ok()??;
        let replaced = replaced_id(message);
        Some(Self {
            author: author.attribute("id")?.to_owned(),
            lacks_original: replaced.is_some(),
            ids: own_id(message).into_iter().chain(replaced).collect(),
        })
    }

    /// Whether the search must go on through earlier messages.
    pub(crate) fn lacks_original(&self) -> bool {
        self.lacks_original
    }

    /// Examines the next earlier message, and returns whether it is a version.
    pub(crate) fn add_earlier(&mut self, message: &Stanza) -> bool {
        let replaced = replaced_id(message);
        let mut ids = own_id(message).into_iter().chain(replaced.clone());
        let is_version = self.lacks_original
            && ids.any(|it| self.ids.contains(&it))
            && is_sent_by(message, &self.author);
        if is_version {
            self.lacks_original = replaced.is_some();
            self.ids.extend(own_id(message).into_iter().chain(replaced));
        }
        is_version
    }

    /// Examines the next later message, and returns whether it is a version.
    pub(crate) fn add_later(&mut self, message: &Stanza) -> bool {
        let is_version = replaced_id(message).is_some_and(|it| self.ids.contains(&it))
            && is_sent_by(message, &self.author);
        if is_version {
            self.ids.extend(own_id(message));
        }
        is_version
    }
}

fn own_id(message: &Stanza) -> Option<String> {
    message.id.as_deref().map(str::to_owned)
}

fn replaced_id(message: &Stanza) -> Option<String> {
    let replace = message.child("replace", ns::CORRECTION).ok()??;
    replace.attribute("id").map(str::to_owned)
}
