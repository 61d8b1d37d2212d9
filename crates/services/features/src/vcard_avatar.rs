//! XEP-0153: vCard-Based Avatars.
//!
//! The server adds the photo hash to the presence of all of an account's clients, including those that have not
//! fetched the vCard or do not support avatars.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXLOWER;
use prost::Message;
use rookery_extension::{
    AccountData, AccountView, Feature, FeatureRegistry, FeatureSpec, FilterVerdict, StanzaFilter,
    SupportStatus, SupportedStandard,
};
use rookery_stanza::{PresenceType, Stanza, StanzaType};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};
use rookery_xml::Element;
use sha1::{Digest as _, Sha1};

use crate::vcard;

/// Namespace of the avatar update element in presence.
const UPDATE: &str = "vcard-temp:x:update";

/// The store's record kind for photo hashes. An account with a photo has one such record.
const KIND: &str = "vcard_avatar";

/// Puts the hash of an account's photo into the presence of its clients.
#[derive(Debug)]
pub struct VCardAvatarFeature;

/// The SHA-1 hash of the photo of an account's vCard (§3.1), in hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PhotoHash(Box<str>);

#[derive(Clone, PartialEq, Message)]
struct PhotoHashProto {
    #[prost(string, tag = "1")]
    sha1: String,
}

/// The avatar state that a client's presence advertises (§4.1).
#[derive(Debug, PartialEq, Eq)]
enum AdvertisedAvatar {
    /// There is no update element, or the client is not ready to advertise an image.
    Nothing,
    /// The client advertises that it has no image.
    NoImage,
    /// The client advertises this image hash.
    Hash(String),
}

// === impl PhotoHash ===

impl PhotoHash {
    /// Hashes the photo in a vCard, if it has a valid one. Whitespace in it is ignored (§4.6).
    pub(crate) fn of(vcard: &Element) -> Option<Self> {
        let image = Self::image(vcard.child("PHOTO", vcard::NAMESPACE)?)?;
        Some(Self(HEXLOWER.encode(&Sha1::digest(image)).into()))
    }

    /// Decodes the image in a `<PHOTO/>`.
    pub(crate) fn image(photo: &Element) -> Option<Vec<u8>> {
        let mut encoded = photo.child("BINVAL", vcard::NAMESPACE)?.text().into_owned();
        encoded.retain(|c| !c.is_ascii_whitespace());
        let image = STANDARD.decode(encoded).ok()?;
        (!image.is_empty()).then_some(image)
    }

    /// Wraps the item id of a PEP avatar, which is the hash of its image (XEP-0084 §4.1).
    pub(crate) fn from_id(id: &str) -> Self {
        Self(id.to_ascii_lowercase().into())
    }

    /// The hash in hexadecimal.
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl VersionedRecord for PhotoHash {
    const NAME: &'static str = "hash of a photo";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let sha1 = self.0.to_string();
        PhotoHashProto { sha1 }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self(PhotoHashProto::decode(body)?.sha1.into()))
    }
}

impl AccountData for PhotoHash {
    const KIND: &'static str = KIND;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let hash = records.first().map(|datum| Self::from_record(&datum.value));
        hash.transpose()
    }
}

/// Builds the write that stores the photo hash, or removes it for `None`.
pub(crate) fn write(photo: Option<&PhotoHash>) -> AccountRecordWrite {
    let (kind, name) = (KIND, String::new());
    match photo {
        None => AccountRecordWrite::Remove { kind, name },
        Some(hash) => AccountRecordWrite::Put {
            kind,
            name,
            value: hash.to_record(),
            terms: Vec::new(),
        },
    }
}

// === impl VCardAvatarFeature ===

impl Feature for VCardAvatarFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "vcard_avatar",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0153",
                title: "vCard-Based Avatars",
                version: "1.1.1",
                status: SupportStatus::Complete,
                note: "The server adds the avatar's hash to clients' presence. A new avatar is announced with each client's next presence.",
            }],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.account_data::<PhotoHash>();
        registry.filter(*self);
    }
}

// === impl VCardAvatarFeature ===

impl StanzaFilter for VCardAvatarFeature {
    /// Puts the account's photo hash into outgoing available presence, broadcast or directed,
    /// replacing any stale hash. Leaves the presence alone if the client advertises that it has no
    /// image (XEP-0398 §4).
    fn outbound(&self, stanza: &mut Stanza, account: AccountView<'_>) -> FilterVerdict {
        if stanza.kind == StanzaType::Presence(PresenceType::Available)
            && let Some(PhotoHash(hash)) = account.feature_state.get()
        {
            advertise_avatar(stanza, hash);
        }
        FilterVerdict::Pass
    }
}

// Out of line, so that other stanzas do not pay for its stack frame.
#[inline(never)]
fn advertise_avatar(stanza: &mut Stanza, hash: &str) {
    match advertised_avatar(stanza) {
        AdvertisedAvatar::NoImage => {}
        AdvertisedAvatar::Hash(same) if same.eq_ignore_ascii_case(hash) => {}
        AdvertisedAvatar::Nothing | AdvertisedAvatar::Hash(_) => {
            stanza.retain(|child| !child.is("x", UPDATE));
            let photo = Element::new("photo", UPDATE).with_text(hash);
            stanza.append(Element::new("x", UPDATE).with_child(photo));
        }
    }
}

fn advertised_avatar(presence: &Stanza) -> AdvertisedAvatar {
    let update = presence.child("x", UPDATE).ok().flatten();
    let photo = update
        .as_ref()
        .and_then(|update| update.child("photo", UPDATE));
    match photo.map(|photo| photo.text().trim().to_owned()) {
        None => AdvertisedAvatar::Nothing,
        Some(text) if text.is_empty() => AdvertisedAvatar::NoImage,
        Some(text) => AdvertisedAvatar::Hash(text),
    }
}

#[cfg(test)]
mod tests {
    use rookery_extension::SenderRelationToAccount;

    use super::*;
    use crate::fixture::TestHost;

    /// The test image's hash, computed with `printf image | sha1sum`.
    const HASH: &str = "0e76292794888d4f1fa75fb3aff4ca27c58f56a6";
    const WITH_PHOTO: &str = "<vCard xmlns='vcard-temp'><PHOTO><TYPE>image/png</TYPE>\
        <BINVAL>\n aW1h\n Z2U=\n</BINVAL></PHOTO></vCard>";

    fn with_photo() -> TestHost {
        let fixture = TestHost::new();
        assert_eq!(
            fixture.set_on_account(WITH_PHOTO, SenderRelationToAccount::Own),
            Some(Ok(None))
        );
        fixture
    }

    /// The photo hash in presence with this payload, after the outbound filters.
    fn sent(fixture: &TestHost, to: &str, inside: &str) -> Vec<AdvertisedAvatar> {
        let xml = format!("<presence{to} from='juliet@montague.lit/balcony'>{inside}</presence>");
        let (verdict, presence) = fixture.outbound(&xml);
        assert_eq!(verdict, FilterVerdict::Pass);
        let updates = presence.names().iter().filter(|name| name.is("x", UPDATE));
        updates.map(|_| advertised_avatar(&presence)).collect()
    }

    fn hash() -> Vec<AdvertisedAvatar> {
        vec![AdvertisedAvatar::Hash(HASH.to_owned())]
    }

    #[test]
    fn the_hash_is_of_the_decoded_image_by_s3_1() {
        assert_eq!(sent(&with_photo(), "", ""), hash());
    }

    #[test]
    fn presence_without_or_with_an_empty_update_gets_the_hash_by_s4_1() {
        let fixture = with_photo();
        assert_eq!(
            sent(&fixture, "", "<x xmlns='vcard-temp:x:update'/>"),
            hash()
        );
        assert_eq!(sent(&fixture, "", "<show>away</show>"), hash());
        assert_eq!(sent(&fixture, " to='room@chat.lit/juliet'", ""), hash());
    }

    #[test]
    fn an_empty_photo_element_is_left_unchanged_by_s4_1() {
        let update = "<x xmlns='vcard-temp:x:update'><photo/></x>";
        assert_eq!(sent(&with_photo(), "", update), [AdvertisedAvatar::NoImage]);
    }

    #[test]
    fn a_stale_photo_hash_is_replaced() {
        let update = "<x xmlns='vcard-temp:x:update'><photo>01b87fcd030b72895ff8e88db57ec525450f000d</photo></x>";
        assert_eq!(sent(&with_photo(), "", update), hash());
    }

    #[test]
    fn same_hash_in_either_case_is_left_alone_by_s3_1() {
        let upper = HASH.to_uppercase();
        let update = format!("<x xmlns='vcard-temp:x:update'><photo>{upper}</photo></x>");
        assert_eq!(
            sent(&with_photo(), "", &update),
            [AdvertisedAvatar::Hash(upper)]
        );
    }

    #[test]
    fn without_a_photo_presence_is_unchanged() {
        let fixture = TestHost::new();
        for vcard in [
            "<vCard xmlns='vcard-temp'/>",
            "<vCard xmlns='vcard-temp'><PHOTO><BINVAL/></PHOTO></vCard>",
            "<vCard xmlns='vcard-temp'><PHOTO><BINVAL>!</BINVAL></PHOTO></vCard>",
            "<vCard xmlns='vcard-temp'><PHOTO><EXTVAL>http://a.lit/b</EXTVAL></PHOTO></vCard>",
        ] {
            fixture.set_on_account(WITH_PHOTO, SenderRelationToAccount::Own);
            fixture.set_on_account(vcard, SenderRelationToAccount::Own);
            assert_eq!(sent(&fixture, "", ""), [], "{vcard}");
        }
    }

    #[test]
    fn unavailable_and_subscription_presence_get_no_hash() {
        let fixture = with_photo();
        for kind in [" type='unavailable'", " type='subscribe' to='a@b'"] {
            assert_eq!(sent(&fixture, kind, ""), [], "{kind}");
        }
    }

    #[test]
    fn the_hash_survives_an_account_reload() {
        let fixture = with_photo();
        fixture.reload();
        assert_eq!(sent(&fixture, "", ""), hash());
    }
}
