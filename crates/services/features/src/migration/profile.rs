//! vCards, avatars and bookmarks, which other servers keep in PEP, in a legacy store, or in both.

use rookery_import_stream::Report;
use rookery_pubsub::PubsubSnapshot;
use rookery_stanza::BareJid;
use rookery_storage::AccountRecordWrite;
use rookery_xml::Element;

use super::AccountImport;
use crate::avatar_conversion::{self, DATA, METADATA};
use crate::bookmarks::{self, LEGACY, NODE};
use crate::chat_notifications::ChatPushSettings;
use crate::vcard_avatar::{self, PhotoHash};
use crate::{vcard, vcard4};

/// The PEP avatar as a `<PHOTO/>`.
fn avatar(pep: &PubsubSnapshot) -> Option<Element> {
    avatar_conversion::to_photo(pep.newest(METADATA)?, pep.items(DATA))
}

fn is_avatar_public(pep: &PubsubSnapshot) -> bool {
    !pep.is_restricted(METADATA) && !pep.is_restricted(DATA)
}

fn remove_photo(card: &mut Element) {
    card.retain_children(|it| !it.is("PHOTO", vcard::NAMESPACE));
}

/// Builds the vCard and the photo hash. A PEP avatar wins over the vCard's photo.
pub(super) fn import_vcard(
    import: &mut AccountImport<'_>,
    card: Option<Element>,
    pep: &mut PubsubSnapshot,
) -> Vec<AccountRecordWrite> {
    let mut hash = avatar_conversion::hash(pep.newest(METADATA));
    let Some(mut card) = card.or_else(|| pep.newest(vcard4::NODE).map(vcard4::to_temp)) else {
        return vec![vcard_avatar::write(hash.as_ref())];
    };
    if let Some(photo) = PhotoHash::of(&card) {
        if avatar(pep).is_none() {
            // A metadata node without an image would hide the photo.
            if pep.has(METADATA) {
                publish_photo(&card, &photo, pep);
            }
            hash = Some(photo);
        } else if hash != Some(photo) {
            import.report.omitted(
                "vCard photos that differ from the PEP avatar",
                1,
                import.owner,
            );
            remove_photo(&mut card);
        }
        if pep.has(METADATA) && is_avatar_public(pep) {
            remove_photo(&mut card);
        } else if pep.has(METADATA) {
            card.set_attribute(vcard::PUBLIC_PHOTO, "");
        }
    }
    // The limit does not apply to a photo that is already stored.
    let fields = card.children().filter(|it| it.name() != "PHOTO");
    let bytes = fields.map(|it| it.to_bytes(vcard::NAMESPACE).len()).sum();
    import.check_limit(
        "features.vcard.max_bytes",
        import.features.vcard.max_bytes,
        bytes,
        "bytes",
    );
    import.report.count("vCards", 1);
    vec![vcard::write(card), vcard_avatar::write(hash.as_ref())]
}

fn publish_photo(card: &Element, hash: &PhotoHash, pep: &mut PubsubSnapshot) {
    for (node, payload) in avatar_conversion::payloads(card, hash)
        .into_iter()
        .flatten()
    {
        let is_new = !pep.has(node);
        pep.purge(node);
        pep.append(node, hash.as_str().into(), payload);
        if is_new {
            pep.configure(node, "access_model", "open");
        }
    }
}

/// Builds a vCard without restricted data, because other servers show it to everyone.
pub(super) fn export_vcard(
    owner: &BareJid,
    card: Option<Element>,
    pep: &PubsubSnapshot,
    report: &mut Report,
) -> Option<Element> {
    let mut card = card.unwrap_or_else(vcard::empty);
    card.remove_attribute(vcard::PUBLIC_PHOTO);
    let photo = PhotoHash::of(&card);
    if pep.is_restricted(vcard4::NODE) {
        report.omitted(
            "vCard copies of profiles that are not public (they are in PEP)",
            1,
            owner,
        );
        card.retain_children(|it| it.name() == "PHOTO");
    }
    if pep.has(METADATA) && photo.is_some() {
        remove_photo(&mut card);
    }
    if let Some(avatar) = avatar(pep) {
        if is_avatar_public(pep) || photo == avatar_conversion::hash(pep.newest(METADATA)) {
            remove_photo(&mut card);
            card.push(avatar);
        } else {
            report.omitted(
                "vCard copies of avatars that are not public (they are in PEP)",
                1,
                owner,
            );
        }
    }
    card.children().next()?;
    report.count("vCards", 1);
    Some(card)
}

/// Makes both bookmark nodes private, and moves the entries of the legacy node to `storage`, where a room's entry wins.
fn merge_legacy_node(storage: Option<Element>, pep: &mut PubsubSnapshot) -> Element {
    let mut storage = storage.unwrap_or_else(bookmarks::empty_storage);
    for entry in pep.newest(LEGACY).into_iter().flat_map(Element::children) {
        let room = entry.attribute("jid");
        if !storage
            .children()
            .any(|it| it == entry || (room.is_some() && it.attribute("jid") == room))
        {
            storage.push(entry.clone());
        }
    }
    pep.purge(LEGACY);
    for node in [LEGACY, NODE] {
        pep.configure(node, "access_model", "whitelist");
    }
    storage
}

/// Unites the three stores of bookmarks, and returns the rest for private XML. A XEP-0402 bookmark wins.
pub(super) fn import_bookmarks(
    storage: Option<Element>,
    pep: &mut PubsubSnapshot,
    writes: &mut Vec<AccountRecordWrite>,
) -> Element {
    let mut storage = merge_legacy_node(storage, pep);
    // Otherwise the first request creates the node from private XML.
    if pep.has(NODE) {
        for (room, bookmark) in bookmarks::of_storage(&storage) {
            if pep.items(NODE).iter().all(|it| it.id != room) {
                pep.append(NODE, room, bookmark);
                pep.configure(NODE, "max_items", "max");
            }
        }
        bookmarks::remove_rooms(&mut storage);
    }
    let mut chats = ChatPushSettings::default();
    writes.extend(
        pep.items(NODE)
            .iter()
            .filter_map(|it| chats.change(&it.id, it.payload.as_ref())),
    );
    storage
}

/// All bookmarks as private XML, for servers that do not import PEP.
pub(super) fn export_bookmarks(
    storage: Option<Element>,
    pep: &mut PubsubSnapshot,
) -> Option<Element> {
    let mut storage = storage.unwrap_or_else(bookmarks::empty_storage);
    if pep.has(NODE) {
        bookmarks::remove_rooms(&mut storage);
        pep.items(NODE)
            .iter()
            .filter_map(bookmarks::to_legacy)
            .for_each(|it| storage.push(it));
    }
    Some(merge_legacy_node(Some(storage), pep)).filter(|it| it.children().next().is_some())
}
