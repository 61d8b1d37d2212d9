//! Decodes the stanzas that `mod_mam` stores with `compress_xml`.
//!
//! One byte stands for a common element or attribute. Values can refer to the archive's owner and to the peer.

use rookery_import_stream::{MAX_DEPTH, MAX_RECORD_BYTES};

use self::Value::{Any, Fixed, Owner, OwnerAnd, Peer, PeerAnd};
use crate::xml::XmlWriter;

const VERSION: u8 = 1;
// The codes among an element's children.
const TEXT: u8 = 1;
const ELEMENT: u8 = 2;
const ELEMENT_WITH_NAMESPACE: u8 = 3;
const END_OF_CHILDREN: u8 = 4;
const OMEMO_NOTICE: u8 = 9;
// The codes among its attributes.
const ATTRIBUTE: u8 = 1;
const END_OF_ATTRIBUTES: u8 = 2;
const FIRST_KNOWN_ATTRIBUTE: u8 = 3;

const NOTICE: &str = "I sent you an OMEMO encrypted message but your client doesn’t seem to support that. \
    Find more information on https://conversations.im/omemo";
const CLIENT: &str = "jabber:client";
const OMEMO: &str = "eu.siacs.conversations.axolotl";
const MARKERS: &str = "urn:xmpp:chat-markers:0";
const ADDRESS: &str = "http://jabber.org/protocol/address";
const STATES: &str = "http://jabber.org/protocol/chatstates";
const MUC: &str = "http://jabber.org/protocol/muc#user";
const EVENT: &str = "http://jabber.org/protocol/pubsub#event";

/// An attribute's value. A string follows the code of `Any`, `OwnerAnd` and `PeerAnd`.
#[derive(Clone, Copy)]
enum Value {
    Any,
    Fixed(&'static str),
    Owner,
    OwnerAnd,
    Peer,
    PeerAnd,
}

/// Attributes in the order of their codes. Each has one code for each listed value, and then one for `Any`.
type Attributes = &'static [(&'static str, &'static [Value])];

const ID: Attributes = &[("id", &[])];
const BY_AND_ID: Attributes = &[("by", &[]), ("id", &[])];
const MESSAGE: Attributes = &[
    ("from", &[Peer, OwnerAnd]),
    ("id", &[]),
    ("to", &[Owner, Peer, OwnerAnd]),
    (
        "type",
        &[Fixed("chat"), Fixed("groupchat"), Fixed("normal")],
    ),
    ("xml:lang", &[Fixed("en")]),
];
const ENCRYPTION: Attributes = &[("name", &[Fixed("OMEMO")]), ("namespace", &[Fixed(OMEMO)])];

struct Decoder<'a> {
    rest: &'a [u8],
    owner: &'a str,
    peer: &'a str,
    xml: XmlWriter,
}

/// Returns the text of an archived stanza, which may be compressed. `peer` is the row's column of that name.
pub fn decompress_xml(bytes: &[u8], owner: &str, peer: &str) -> Result<String, String> {
    let [VERSION, code, rest @ ..] = bytes else {
        return String::from_utf8(bytes.to_vec()).map_err(|_| "the stanza is not UTF-8".to_owned());
    };
    let mut decoder = Decoder {
        rest,
        owner,
        peer,
        xml: XmlWriter::default(),
    };
    match decoder.element(*code, CLIENT, MAX_DEPTH) {
        Some(()) if decoder.rest.is_empty() => Ok(decoder.xml.0),
        _ => Err("the stanza, stored with compress_xml, is malformed".to_owned()),
    }
}

impl<'a> Decoder<'a> {
    fn byte(&mut self) -> Option<u8> {
        self.rest
            .split_off_first()
            .copied()
            .filter(|_| self.xml.0.len() <= MAX_RECORD_BYTES)
    }

    /// The length has six bits in each of up to three bytes, lowest first.
    fn string(&mut self) -> Option<&'a str> {
        let mut length = 0;
        for shift in [0, 6, 12] {
            let byte = self.byte()?;
            length |= usize::from(byte & 63) << shift;
            if byte < 64 {
                return str::from_utf8(self.rest.split_off(..length)?).ok();
            }
        }
        None
    }

    fn element(&mut self, code: u8, parent: &'a str, depth: usize) -> Option<()> {
        let (namespace, name, attributes): (_, _, Attributes) = match code {
            ELEMENT => (parent, self.string()?, &[]),
            ELEMENT_WITH_NAMESPACE => (self.string()?, self.string()?, &[]),
            _ => known_element(code)?,
        };
        self.xml.open(name).ok()?;
        if namespace != parent {
            self.xml.attribute("xmlns", namespace).ok()?;
        }
        self.attributes(attributes)?;
        self.xml.end_attributes();
        loop {
            match self.byte()? {
                END_OF_CHILDREN => break,
                TEXT => self.string().map(|text| self.xml.text(text))?,
                OMEMO_NOTICE => self.xml.text(NOTICE),
                code => self.element(code, namespace, depth.checked_sub(1)?)?,
            }
        }
        self.xml.close(name);
        Some(())
    }

    fn attributes(&mut self, known: Attributes) -> Option<()> {
        loop {
            let (name, value) = match self.byte()? {
                END_OF_ATTRIBUTES => return Some(()),
                ATTRIBUTE => (self.string()?, Any),
                code => known
                    .iter()
                    .flat_map(|(name, values)| values.iter().chain(&[Any]).map(|it| (*name, *it)))
                    .nth(code.checked_sub(FIRST_KNOWN_ATTRIBUTE)?.into())?,
            };
            let parts = match value {
                Any => ["", self.string()?],
                Fixed(text) => [text, ""],
                Owner => [self.owner, ""],
                OwnerAnd => [self.owner, self.string()?],
                Peer => [self.peer, ""],
                PeerAnd => [self.peer, self.string()?],
            };
            self.xml.attribute(name, &parts.concat()).ok()?;
        }
    }
}

/// The namespace, name and attributes that a code stands for.
fn known_element(code: u8) -> Option<(&'static str, &'static str, Attributes)> {
    Some(match code {
        5 => (OMEMO, "key", &[("prekey", &[Fixed("true")]), ("rid", &[])]),
        6 => (CLIENT, "message", MESSAGE),
        7 => ("urn:xmpp:hints", "store", &[]),
        8 => (CLIENT, "body", &[]),
        10 => ("urn:xmpp:sid:0", "origin-id", ID),
        11 => (MARKERS, "markable", &[]),
        12 => (OMEMO, "encrypted", &[]),
        13 => (OMEMO, "header", &[("sid", &[])]),
        14 => (OMEMO, "iv", &[]),
        15 => (OMEMO, "payload", &[]),
        16 => ("urn:xmpp:eme:0", "encryption", ENCRYPTION),
        17 => (
            "urn:xmpp:delay",
            "delay",
            &[("from", &[Owner]), ("stamp", &[])],
        ),
        18 => (
            ADDRESS,
            "address",
            &[("jid", &[OwnerAnd]), ("type", &[Fixed("ofrom")])],
        ),
        19 => (ADDRESS, "addresses", &[]),
        20 => (
            MARKERS,
            "displayed",
            &[("id", &[]), ("sender", &[OwnerAnd, PeerAnd])],
        ),
        21 => ("urn:xmpp:mam:tmp", "archived", BY_AND_ID),
        22 => ("urn:xmpp:sid:0", "stanza-id", BY_AND_ID),
        23 => ("urn:xmpp:receipts", "request", &[]),
        24 => (MARKERS, "received", ID),
        25 => ("urn:xmpp:receipts", "received", ID),
        26 => (STATES, "active", &[]),
        27 => (MUC, "invite", &[("from", &[OwnerAnd])]),
        28 => (MUC, "reason", &[]),
        29 => (MUC, "x", &[]),
        30 => ("jabber:x:conference", "x", &[("jid", &[Peer])]),
        31 => (CLIENT, "subject", &[]),
        32 => (CLIENT, "thread", &[]),
        33 => (EVENT, "event", &[]),
        34 => (EVENT, "item", ID),
        35 => (
            EVENT,
            "items",
            &[("node", &[Fixed("urn:xmpp:mucsub:nodes:messages")])],
        ),
        36 => ("p1:push:custom", "x", &[("key", &[]), ("value", &[])]),
        37 => ("p1:pushed", "x", &[]),
        38 => ("urn:xmpp:message-correct:0", "replace", ID),
        39 => (STATES, "composing", &[]),
        _ => return None,
    })
}
