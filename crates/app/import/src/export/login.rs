//! Exports keys and bans.

use data_encoding::BASE64;
use rookery_import_stream::Report;
use rookery_stanza::{BareJid, date};
use rookery_storage::access::{self, AccountBan};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountRecord, ScramCredentials, ScramHash, ScramKeys};
use rookery_xml::Element;

const SCRAM: &str = "urn:xmpp:pie:0#scram";
/// COMPAT: ejabberd reads the first `<scram-credentials/>` in any namespace, and expects base64 applied twice.
const EJABBERD_SCRAM: &str = "urn:rookery:export:ejabberd-scram";
/// The private XML in which newer versions of ejabberd keep a ban.
const BANNED: &str = "jabber:ejabberd:banned";
const HASHES: [ScramHash; 3] = [ScramHash::Sha1, ScramHash::Sha256, ScramHash::Sha512];

/// The account's current ban as private XML. An unreadable ban counts as permanent.
pub(super) fn ban(records: &[AccountRecord], now: u64) -> Option<Element> {
    let record = records
        .iter()
        .find(|it| it.kind == access::KIND && it.name == access::BAN)?;
    let ban = AccountBan::from_record(&record.value).unwrap_or_default();
    let since = date::format(ban.since.cast_signed());
    let fields = [
        ("reason", ban.reason.unwrap_or_default()),
        ("bandate", since),
    ];
    ban.until
        .is_none_or(|it| it > now)
        .then(|| with_fields(Element::new("banned", BANNED), BANNED, fields))
}

/// Builds keys that match no password. Without any keys, ejabberd would leave the name free for registration.
pub(super) fn unusable_keys() -> Vec<Element> {
    let keys = ScramKeys {
        salt: vec![0; 16],
        iterations: 4096,
        stored_key: vec![0; 20],
        server_key: vec![0; 20],
    };
    [EJABBERD_SCRAM, SCRAM]
        .map(|it| element(it, ScramHash::Sha1, &keys))
        .into()
}

/// Builds the `<scram-credentials/>`. Servers that read one set get that of `preferred`, or else the weakest.
pub(super) fn keys(
    owner: &BareJid,
    credentials: &ScramCredentials,
    preferred: ScramHash,
    report: &mut Report,
) -> Vec<Element> {
    let exists = |hash: &ScramHash| credentials.keys(*hash).stored_key.iter().any(|it| *it != 0);
    let Some(main) = [preferred].into_iter().chain(HASHES).find(exists) else {
        report.omitted("logins of accounts that have no password here", 1, owner);
        return unusable_keys();
    };
    if main != preferred {
        report.warn(format!(
            "some accounts of {} have no {} keys; the other server must use {} for them",
            owner.domain(),
            mechanism(preferred),
            mechanism(main)
        ));
    }
    let mut all = vec![element(EJABBERD_SCRAM, main, credentials.keys(main))];
    // COMPAT: prosody-migrator reads only the keys that are labelled SHA-1, whichever hash the host uses.
    all.push(element(SCRAM, ScramHash::Sha1, credentials.keys(main)));
    all.extend(
        HASHES
            .into_iter()
            .skip(1)
            .filter(exists)
            .map(|it| element(SCRAM, it, credentials.keys(it))),
    );
    all
}

fn mechanism(hash: ScramHash) -> &'static str {
    match hash {
        ScramHash::Sha1 => "SCRAM-SHA-1",
        ScramHash::Sha256 => "SCRAM-SHA-256",
        ScramHash::Sha512 => "SCRAM-SHA-512",
    }
}

fn element(namespace: &'static str, label: ScramHash, keys: &ScramKeys) -> Element {
    let encode = |bytes| match namespace {
        EJABBERD_SCRAM => BASE64.encode(BASE64.encode(bytes).as_bytes()),
        _ => BASE64.encode(bytes),
    };
    let fields = [
        ("iter-count", keys.iterations.to_string()),
        ("salt", encode(&keys.salt)),
        ("server-key", encode(&keys.server_key)),
        ("stored-key", encode(&keys.stored_key)),
    ];
    with_fields(
        Element::new("scram-credentials", namespace).with_attribute("mechanism", mechanism(label)),
        namespace,
        fields,
    )
}

fn with_fields(
    parent: Element,
    namespace: &'static str,
    fields: impl IntoIterator<Item = (&'static str, String)>,
) -> Element {
    let fields = fields
        .into_iter()
        .map(|(name, text)| Element::new(name, namespace).with_text(text));
    fields.fold(parent, Element::with_child)
}
