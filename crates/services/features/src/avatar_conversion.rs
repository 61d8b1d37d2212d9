//! XEP-0398: User Avatar to vCard-Based Avatars Conversion.
//!
//! Avatars are stored only in the XEP-0084 nodes. A vCard reply includes the avatar if the requester may read those
//! nodes, and a photo in an uploaded vCard is published to them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_pubsub::{PubsubItem, PubsubNodeChange, PubsubRequestProcessor, all_items};
use rookery_stanza::{BareJid, StanzaError};
use rookery_storage::records::{QuotaLimitedRecordStore, to_stanza_error};
use rookery_xml::Element;

use crate::vcard::NAMESPACE as VCARD;
use crate::vcard_avatar::PhotoHash;

/// The avatar metadata node.
pub(crate) const METADATA: &str = "urn:xmpp:avatar:metadata";
/// The avatar image node.
pub(crate) const DATA: &str = "urn:xmpp:avatar:data";

/// Configuration of the avatar nodes when the server creates them. Access is open, because a vCard photo is public.
const SETTINGS: &[(&str, &str)] = &[("access_model", "open")];

/// Returns the image hash in XEP-0084 avatar metadata (XEP-0398, "From PEP to vCard"). The hash is
/// also the image's item id in the PEP avatar data node.
pub(crate) fn hash(metadata: Option<&Element>) -> Option<PhotoHash> {
    let info = metadata.and_then(info)?;
    Some(PhotoHash::from_id(info.attribute("id")?))
}

/// Returns the avatar metadata's `<info/>` for the image that is stored in PEP. Entries with a `url` are hosted
/// elsewhere.
fn info(metadata: &Element) -> Option<&Element> {
    let mut all = metadata.children().filter(|it| it.is("info", METADATA));
    all.find(|info| info.attribute("url").is_none())
}

/// Builds a vCard `<PHOTO/>` from the avatar, if there is one.
pub(crate) async fn photo(
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
) -> Result<Option<Element>, StanzaError> {
    let newest = async |node| {
        let items = all_items(records, account, node).await;
        items.map_err(|error| to_stanza_error(&error))
    };
    let described = newest(METADATA).await?.pop().and_then(|item| item.payload);
    let Some(metadata) = described.filter(|it| info(it).is_some()) else {
        return Ok(None);
    };
    Ok(to_photo(&metadata, &newest(DATA).await?))
}

/// Builds a vCard `<PHOTO/>` from the image that `metadata` names.
pub(crate) fn to_photo(metadata: &Element, images: &[PubsubItem]) -> Option<Element> {
    let info = info(metadata)?;
    let image = images
        .iter()
        .find(|it| info.attribute("id") == Some(&it.id))?;
    let data = image.payload.as_ref()?;
    let said = |name: &'static str, text: &str| Element::new(name, VCARD).with_text(text);
    let photo = Element::new("PHOTO", VCARD)
        .with_child(said("TYPE", info.attribute("type").unwrap_or("image/png")))
        .with_child(said("BINVAL", data.text().trim()));
    Some(photo)
}

/// Returns the changes that bring the PEP avatar nodes in line with a new vCard. `hash` is the hash
/// of the new photo, and `before` that of the old one.
pub(crate) fn changes(
    service: PubsubRequestProcessor<'_>,
    vcard: &Element,
    hash: Option<&PhotoHash>,
    before: Option<&PhotoHash>,
) -> Result<Vec<PubsubNodeChange>, StanzaError> {
    if hash == before {
        return Ok(Vec::new());
    }
    let Some((hash, payloads)) = hash.and_then(|it| Some((it, payloads(vcard, it)?))) else {
        let nothing = ("none".into(), Element::new("metadata", METADATA));
        let metadata = service.change_as_account(METADATA, SETTINGS)?;
        return Ok(vec![metadata.replacing(vec![nothing], Vec::new())]);
    };
    let publish = |(node, payload)| {
        let change = service.change_as_account(node, SETTINGS)?;
        Ok(change.replacing(vec![(hash.as_str().into(), payload)], Vec::new()))
    };
    payloads.into_iter().map(publish).collect()
}

/// Converts a vCard's photo to a payload for each avatar node.
pub(crate) fn payloads(vcard: &Element, hash: &PhotoHash) -> Option<[(&'static str, Element); 2]> {
    let (kind, image) = image(vcard)?;
    let info = Element::new("info", METADATA)
        .with_attribute("id", hash.as_str().to_owned())
        .with_attribute("type", kind)
        .with_attribute("bytes", image.len().to_string());
    let metadata = Element::new("metadata", METADATA).with_child(info);
    let data = Element::new("data", DATA).with_text(STANDARD.encode(image));
    Some([(DATA, data), (METADATA, metadata)])
}

/// Returns the media type and bytes of a vCard's photo.
fn image(vcard: &Element) -> Option<(String, Vec<u8>)> {
    let photo = vcard.child("PHOTO", VCARD)?;
    let kind = photo
        .child("TYPE", VCARD)
        .map(|it| it.text().trim().to_owned());
    let image = PhotoHash::image(photo)?;
    let kind = kind.filter(|kind| !kind.is_empty());
    Some((kind.unwrap_or_else(|| "image/png".to_owned()), image))
}

#[cfg(test)]
mod tests {
    use rookery_extension::SenderRelationToAccount;
    use rookery_xml::Element;

    use crate::fixture::TestHost;

    /// The test image's hash, computed with `printf image | sha1sum`.
    const HASH: &str = "0e76292794888d4f1fa75fb3aff4ca27c58f56a6";
    const GET: &str = "<vCard xmlns='vcard-temp'/>";

    fn published(node: &str, id: &str, payload: &str) -> String {
        format!(
            "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='{node}'><item id='{id}'>{payload}</item></publish></pubsub>"
        )
    }

    fn items(node: &str) -> String {
        format!("<pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='{node}'/></pubsub>")
    }

    #[test]
    fn a_pep_avatar_is_the_vcard_photo_for_authorised_readers() {
        let fixture = TestHost::new();
        let data = "<data xmlns='urn:xmpp:avatar:data'>aW1hZ2U=</data>";
        let info = format!(
            "<metadata xmlns='urn:xmpp:avatar:metadata'><info id='{HASH}' type='image/png' bytes='5'/></metadata>"
        );
        for (node, payload) in [
            ("urn:xmpp:avatar:data", data),
            ("urn:xmpp:avatar:metadata", &info),
        ] {
            fixture
                .set_on_own(&published(node, HASH, payload))
                .unwrap()
                .unwrap();
        }
        let photo = "<vCard xmlns='vcard-temp'><PHOTO><TYPE>image/png</TYPE><BINVAL>aW1hZ2U=</BINVAL></PHOTO></vCard>";
        assert_eq!(
            fixture.account_reply(GET, SenderRelationToAccount::Own),
            Element::parse_str(photo).unwrap()
        );
        assert!(
            fixture
                .get_on_account(GET, SenderRelationToAccount::Stranger)
                .unwrap()
                .is_err()
        );
    }

    #[test]
    fn a_vcard_photo_is_published_as_a_pep_avatar() {
        let fixture = TestHost::new();
        let vcard = "<vCard xmlns='vcard-temp'><FN>Juliet</FN><PHOTO><TYPE>image/png</TYPE><BINVAL>aW1h Z2U=</BINVAL></PHOTO></vCard>";
        fixture.set_on_own(vcard).unwrap().unwrap();
        let data = fixture.account_reply(
            &items("urn:xmpp:avatar:data"),
            SenderRelationToAccount::Stranger,
        );
        let data = String::from_utf8(data.to_bytes("").to_vec()).unwrap();
        assert!(data.contains(HASH) && data.contains(">aW1hZ2U=<"), "{data}");
        let metadata = fixture.account_reply(
            &items("urn:xmpp:avatar:metadata"),
            SenderRelationToAccount::Stranger,
        );
        let metadata = String::from_utf8(metadata.to_bytes("").to_vec()).unwrap();
        assert!(
            metadata.contains("bytes='5'") && metadata.contains("type='image/png'"),
            "{metadata}"
        );
        // A vCard without a photo removes the avatar.
        fixture
            .set_on_own("<vCard xmlns='vcard-temp'><FN>Juliet</FN></vCard>")
            .unwrap()
            .unwrap();
        let metadata = fixture.account_reply(
            &items("urn:xmpp:avatar:metadata"),
            SenderRelationToAccount::Stranger,
        );
        let metadata = String::from_utf8(metadata.to_bytes("").to_vec()).unwrap();
        assert!(!metadata.contains("<info"), "{metadata}");
    }
}
