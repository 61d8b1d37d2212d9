//! Finds the messages that a report is about, and the account behind a room's occupant.
//!
//! A user's report supplies only ids. The text comes from the store, and only from an archive that the user may read.

use std::sync::Arc;

use rookery_abuse::{OccupantResolver, ReportedOccupant};
use rookery_stanza::{BareJid, Jid, Stanza, date, ns};
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, MessageLogPagingExt as _, MessageLogScan, MessageRow,
    PAGE_BYTES,
};
use rookery_storage::reports::MessageCopy;
use rookery_storage::{StoreAndMessageLog, StoreError};
use rookery_xml::Element;

use super::payload::{stanza_ids, truncate};

/// Maximum messages in one stored report.
pub(super) const MAX_COPIES: usize = 5;
/// Maximum length of the copy of one message.
const MAX_COPY_BYTES: usize = 1024;
/// How many of a conversation's newest messages are searched, if a report names none.
const RECENT_MESSAGES: usize = 20;
/// The names of the elements that hold a sender's text, in a message, an invitation or a contact request.
const TEXT_ELEMENTS: [&str; 6] = ["body", "subject", "status", "reason", "url", "nick"];
const OCCUPANT_ID: &str = "urn:xmpp:occupant-id:0";

/// Reads the evidence for the reports of local users.
#[derive(Debug)]
pub(super) struct EvidenceFinder {
    pub(super) data: StoreAndMessageLog,
    pub(super) occupants: Option<Arc<dyn OccupantResolver>>,
}

/// The reported messages, and their sender if it is an occupant of a local room.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    pub(super) account: Option<BareJid>,
    pub(super) messages: Vec<MessageCopy>,
}

/// A stored message from the reported address.
struct Candidate {
    copy: MessageCopy,
    occupant_id: Option<String>,
    /// The real JID, if the message is from a room's own archive.
    author: Option<BareJid>,
}

impl EvidenceFinder {
    /// Finds the messages that `report` names, or else the latest message or the contact request of `reported`.
    pub(super) async fn find(
        &self,
        client: &Jid,
        reported: &Jid,
        report: &Element,
    ) -> Result<Evidence, StoreError> {
        let occupant = match &self.occupants {
            Some(rooms) => rooms.resolve(reported, client).await,
            None => None,
        };
        let has_archive = occupant.as_ref().is_some_and(|it| it.has_archive);
        let room = has_archive.then(|| reported.bare());
        let ids = stanza_ids(report).filter_map(|(id, _)| id.parse().ok());
        let ids: Vec<_> = ids.take(MAX_COPIES).collect();
        let (mut named, mut recent) = (Vec::new(), Vec::new());
        for (owner, is_room) in [(Some(client.bare()), false), (room, true)] {
            let Some(owner) = owner else { continue };
            let candidate = |row| Candidate::of(row, reported, is_room);
            if !ids.is_empty() {
                let rows = self.data.log.rows(&owner, ids.clone()).await?;
                named.extend(rows.into_iter().flatten().filter_map(candidate));
            }
            let rows = self.recent_rows(&owner, reported).await?;
            recent.extend(rows.into_iter().filter_map(candidate));
        }
        if named.is_empty() {
            recent.sort_by_key(|it| it.copy.time);
            named.extend(recent.pop());
        }
        named.sort_by_key(|it| it.copy.time);
        if let Some(occupant) = occupant {
            return Ok(of_occupant(occupant, named, &recent));
        }
        let mut messages: Vec<_> = named.into_iter().map(|it| it.copy).collect();
        if messages.is_empty() {
            messages.extend(self.contact_request(&client.bare(), reported).await?);
        }
        Ok(Evidence {
            account: None,
            messages,
        })
    }

    async fn recent_rows(
        &self,
        owner: &BareJid,
        with: &Jid,
    ) -> Result<Vec<MessageRow>, StoreError> {
        let scan = MessageLogScan::Archive {
            filter: ArchiveFilter {
                with: Some(with.clone()),
                ..ArchiveFilter::default()
            },
            after: None,
            before: None,
            end: ArchivePageDirection::Newest,
        };
        let page = self.data.log.scan(owner, scan, RECENT_MESSAGES, PAGE_BYTES);
        Ok(page.await?.rows.into_iter().rev().collect())
    }

    async fn contact_request(
        &self,
        account: &BareJid,
        from: &Jid,
    ) -> Result<Option<MessageCopy>, StoreError> {
        let stored = self.data.store.load_account(account, &[]).await?;
        let mut items = stored.unwrap_or_default().roster.items.into_iter();
        let item = items.find(|it| it.jid.as_str() == from.as_str());
        let request = item.and_then(|it| Stanza::parse_trusted(it.pending_in?.into()).ok());
        // The text of a `<held/>` is a message that waits with the request.
        let unwrap = |it: Element| match it.name() {
            "held" => Element::parse_str(&it.text()).unwrap_or(it),
            _ => it,
        };
        let children = request
            .and_then(|it| it.children().ok())
            .unwrap_or_default();
        let children: Vec<_> = children.into_iter().map(unwrap).collect();
        Ok(copy(children.iter().collect(), None))
    }
}

/// Attributes the newest of `messages` to an account, and keeps the messages of that account. A nickname can change
/// hands, so only the occupant id (XEP-0421) links a private message to a real JID.
fn of_occupant(
    holder: ReportedOccupant,
    messages: Vec<Candidate>,
    recent: &[Candidate],
) -> Evidence {
    let id = (messages.last()).map_or_else(|| holder.id.clone(), |it| it.occupant_id.clone());
    let same = messages.iter().chain(recent);
    let mut same = same.filter(|it| id.is_some() && it.occupant_id == id);
    let account = same.find_map(|it| it.author.clone());
    let messages = messages.into_iter().filter(|it| it.occupant_id == id);
    Evidence {
        account: account.or(holder.account.filter(|_| holder.id == id)),
        messages: messages.map(|it| it.copy).collect(),
    }
}

impl Candidate {
    fn of(row: MessageRow, reported: &Jid, is_room: bool) -> Option<Self> {
        let message = Stanza::parse_trusted(row.payload).ok()?;
        let from = message.from.as_ref()?;
        let is_sender = from == reported || from.bare_str() == reported.as_str();
        let children = message.children().ok().filter(|_| is_sender)?;
        let child = |name, namespace| children.iter().rfind(|it| it.is(name, namespace));
        let item = child("x", ns::MUC_USER).and_then(|it| it.child("item", ns::MUC_USER));
        let author = item.filter(|_| is_room).and_then(|it| it.attribute("jid"));
        let id = child("occupant-id", OCCUPANT_ID).and_then(|it| it.attribute("id"));
        let content = children
            .iter()
            .filter(|it| !(is_room && it.is("x", ns::MUC_USER)));
        Some(Self {
            copy: copy(content.collect(), Some(row.received))?,
            occupant_id: id.map(str::to_owned),
            author: author.and_then(|it| BareJid::parse(it).ok()),
        })
    }
}

/// Copies the messages of `reported` that another server has attached to its report (XEP-0297). Nothing verifies them.
pub(super) fn attached(message: &[Element], report: &Element, reported: &Jid) -> Vec<MessageCopy> {
    let elements = message.iter().chain(report.children());
    let forwarded = elements.filter(|it| it.is("forwarded", ns::FORWARD));
    let copies = forwarded.filter_map(|forwarded| {
        let message = forwarded.children().find(|it| it.name() != "delay")?;
        let from = Jid::parse(message.attribute("from")?).ok()?;
        let stamp = forwarded.child("delay", ns::DELAY);
        let time = stamp.and_then(|it| u64::try_from(date::parse(it.attribute("stamp")?)?).ok());
        copy(message.children().collect(), time).filter(|_| from.bare_str() == reported.bare_str())
    });
    copies.take(MAX_COPIES).collect()
}

/// Copies the text of a stanza's children, or their XML if they have no text. `None` if there are no children.
fn copy(children: Vec<&Element>, time: Option<u64>) -> Option<MessageCopy> {
    let (mut texts, mut open) = (Vec::new(), children.clone());
    open.reverse();
    while let Some(element) = open.pop() {
        if TEXT_ELEMENTS.contains(&element.name()) && element.has_text() {
            texts.push(element.text().into_owned());
        }
        open.extend(element.children().collect::<Vec<_>>().into_iter().rev());
    }
    if texts.is_empty() {
        let xml = |it: &&Element| String::from_utf8_lossy(&it.to_bytes(ns::CLIENT)).into_owned();
        texts.extend(children.iter().map(xml));
    }
    texts.dedup();
    let text = truncate(&texts.join("\n"), MAX_COPY_BYTES).to_owned();
    (!text.is_empty()).then_some(MessageCopy { time, text })
}
