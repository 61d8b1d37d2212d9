//! Finds the messages that two options keep in another place.
//!
//! - With `use_mam_for_storage`, the spool has only the first waiting message. The later ones are in the archive.
//! - With `user_mucsub_from_muc_archive`, a subscriber's archive has no copies. Each query adds the rooms' messages.
//!
//! Without the configuration, the data tells which option is on. After a wrong guess, users see a message twice, or find
//! it only in the room's archive.

use std::collections::{BTreeMap, HashSet};

use rookery_import_config::{DomainStorage, Storage};
use rookery_import_stream::{
    Message, MessageHead, OfflineMessage, Place, ReadError, Record, Report, Sink, parse_xml,
    xml_text,
};
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, ns};
use rookery_xml::Element;

use crate::output::{Converted, Output};

/// Occurs in the name of each MUC/Sub node.
const MUCSUB: &str = "urn:xmpp:mucsub:nodes:";
/// With `use_mam_for_storage`, only a race puts a second archived message into a spool. One in this many may have one.
const RACES: usize = 10;

/// The evidence in the rows.
#[derive(Default)]
pub(crate) struct Indirect {
    spools: BTreeMap<String, Spool>,
    /// The rooms whose archived messages are also in the archive of some subscriber.
    copied: HashSet<String>,
}

#[derive(Default)]
struct Spool {
    /// The time of the newest message, in microseconds. ejabberd reads the archive from there.
    end: u64,
    /// The number of messages that have a copy in the archive.
    archived: usize,
}

/// Turns the archived messages that came after each user's spool into offline messages.
pub(crate) struct Waiting<'a> {
    /// The end of each spool.
    pub(crate) starts: &'a BTreeMap<String, u64>,
    pub(crate) is_guessed: bool,
    pub(crate) sink: &'a mut dyn Sink,
    /// The first reading has reported everything.
    pub(crate) report: Report,
}

fn domain(jid: &str) -> &str {
    jid.rsplit('@').next().unwrap_or(jid)
}

fn configured<'a>(storage: Option<&'a Storage>, user: &str) -> Option<&'a DomainStorage> {
    storage?.domains.get(domain(user))
}

fn is_id_of(owner: &str, child: &Element) -> bool {
    child.is(StanzaId::NAME, ns::STANZA_ID) && child.attribute("by") == Some(owner)
}

/// Whether a wrapped message is in the room's archive. Subscribers get copies of the others under any option.
fn has_id_of(room: &str, wrapper: &str) -> bool {
    fn has(room: &str, parent: &Element) -> bool {
        parent
            .children()
            .any(|it| is_id_of(room, it) || has(room, it))
    }
    parse_xml(wrapper).is_ok_and(|it| has(room, &it))
}

impl Indirect {
    /// The time, in microseconds, after which a user's archived messages are waiting too.
    pub(crate) fn waiting(&self, storage: Option<&Storage>) -> BTreeMap<String, u64> {
        let races = self.spools.values().filter(|it| it.archived > 1).count();
        let guess = races * RACES <= self.spools.len();
        let spools = self.spools.iter().filter(|(user, spool)| {
            spool.end > 0 && configured(storage, user).map_or(guess, |it| it.waits_in_archive)
        });
        spools.map(|(user, it)| (user.clone(), it.end)).collect()
    }

    /// Whether a subscriber's archive gets a room's messages from the room.
    pub(crate) fn is_shared(&self, storage: Option<&Storage>, room: &str, user: &str) -> bool {
        configured(storage, user).map_or(!self.copied.contains(room), |it| it.shares_room_archives)
    }
}

impl Output<'_> {
    /// Passes a row of the spool.
    pub(crate) fn offline(&mut self, message: OfflineMessage) -> Converted {
        if let Ok(stanza) = parse_xml(&message.xml) {
            let id = stanza.children().find(|it| is_id_of(self.owner, it));
            let id: Option<u64> = id.and_then(|it| it.attribute("id")?.parse().ok());
            let delay = stanza.children().filter_map(DelayedDelivery::parse).last();
            let time = Some(message.time).filter(|it| *it > 0);
            let time = time.or_else(|| delay?.stamp.try_into().ok());
            let end = id.or(time.map(|it| it.saturating_mul(1000).saturating_add(999)));
            let spools = &mut self.pending.indirect.spools;
            let spool = spools.entry(self.owner.to_owned()).or_default();
            spool.end = spool.end.max(end.unwrap_or(0));
            spool.archived += usize::from(id.is_some());
        }
        self.record(Record::Offline(message))
    }

    /// Passes a row of the archive. `peer` is the correspondent.
    pub(crate) fn archived(
        &mut self,
        head: MessageHead<'_>,
        peer: &str,
        decode: &mut dyn FnMut() -> Result<Message, String>,
    ) -> Converted {
        let copied = &mut self.pending.indirect.copied;
        // A wrapper comes from the room's bare JID.
        if self.pending.storage.is_none()
            && !peer.contains('/')
            && domain(peer) != domain(self.owner)
            && !copied.contains(peer)
            && decode().is_ok_and(|it| it.xml.contains(MUCSUB) && has_id_of(peer, &it.xml))
        {
            copied.insert(peer.to_owned());
        }
        Ok(self.sink.message(head, decode)?)
    }
}

/// An archived message as an offline one; `None` unless the owner has received it.
fn undelivered(owner: &str, message: &Message) -> Option<String> {
    let mut stanza = parse_xml(&message.xml).ok()?;
    let to = BareJid::parse(stanza.attribute("to")?.split('/').next()?).ok()?;
    if to.as_str() != owner || matches!(stanza.attribute("type"), Some("groupchat" | "error")) {
        return None;
    }
    stanza.retain_children(|it| !is_id_of(owner, it));
    stanza.push(
        Element::new(StanzaId::NAME, ns::STANZA_ID)
            .with_attribute("by", owner.to_owned())
            .with_attribute("id", message.id.clone()),
    );
    Some(xml_text(&stanza))
}

impl Sink for Waiting<'_> {
    fn record(&mut self, _: &str, _: Place<'_>, _: Record) -> Result<(), ReadError> {
        Ok(())
    }

    fn message(
        &mut self,
        head: MessageHead<'_>,
        decode: &mut dyn FnMut() -> Result<Message, String>,
    ) -> Result<(), ReadError> {
        let MessageHead {
            owner,
            order,
            time,
            place,
            ..
        } = head;
        if self.starts.get(owner).is_some_and(|it| order > *it)
            && let Some(xml) = decode().ok().and_then(|it| undelivered(owner, &it))
        {
            let what = "offline messages that use_mam_for_storage keeps in the archive";
            self.sink.report().count(what, 1);
            if self.is_guessed {
                let text = "use_mam_for_storage seems to be on; if it is not, add --ejabberd-config, or users get some messages again";
                self.sink.report().warn(text);
            }
            let message = OfflineMessage { order, time, xml };
            self.sink.record(owner, place, Record::Offline(message))?;
        }
        Ok(())
    }

    fn report(&mut self) -> &mut Report {
        &mut self.report
    }

    fn only_archives_of(&self) -> Option<Vec<String>> {
        Some(self.starts.keys().cloned().collect())
    }
}
