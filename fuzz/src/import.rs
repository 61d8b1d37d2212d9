//! Fuzz target for the importer's readers of Lua, Erlang terms, SQL dumps and XEP-0227. A second pass must find the
//! same records, and rebuilt XML must parse.
//!
//! The first line of an input names its format, or else the path of a file in Prosody's data directory.

use rookery_import_ejabberd as ejabberd;
use rookery_import_prosody as prosody;
use rookery_import_sql::SqlSource;
use rookery_import_stream::{AccountData, MemorySink, PubsubData, Record, parse_xml};

/// Reads the fuzzer's input twice, and checks the records.
pub fn check(bytes: &[u8]) {
    let (first, second) = (read(bytes), read(bytes));
    assert_eq!(first.records, second.records);
    assert_eq!(first.messages, second.messages);
    let (format, data) = split(bytes);
    // The other readers pass stored XML on, and leave it to the writer to validate it.
    if format == "xep0227" || format.contains('/') {
        let messages = first.messages.iter().map(|(_, _, it)| &it.xml);
        for xml in first
            .records
            .iter()
            .filter_map(|(_, it)| xml_of(it))
            .chain(messages)
        {
            assert_eq!(parse_xml(xml).err(), None, "{xml}");
        }
    }
    // These two also parse single columns of ejabberd's tables.
    drop(ejabberd::parse_term(data));
    drop(ejabberd::decompress_xml(data, "a@h", "b@h"));
}

/// Reads an input with the reader that it names.
pub fn read(bytes: &[u8]) -> MemorySink {
    let (format, data) = split(bytes);
    let options = ejabberd::Options {
        host: Some("h".into()),
        ..ejabberd::Options::default()
    };
    let mut sink = MemorySink::default();
    let result = match format {
        "xep0227" => rookery_xep0227::read_bytes(data, &mut sink),
        "ejabberd-dump" => ejabberd::read_dump_bytes(data, &mut sink),
        "ejabberd-sql" => ejabberd::read_sql(&SqlSource::from_dump(data), &options, &mut sink),
        "prosody-sql" => prosody::read_sql(&SqlSource::from_dump(data), None, &mut sink),
        path => prosody::read_file_bytes(path, data, &mut sink),
    };
    if let Err(error) = result {
        sink.report.incomplete(format, error);
    }
    sink
}

fn split(bytes: &[u8]) -> (&str, &[u8]) {
    let mut parts = bytes.splitn(2, |it| *it == b'\n');
    let format = parts.next().and_then(|it| str::from_utf8(it).ok());
    (format.unwrap_or_default(), parts.next().unwrap_or_default())
}

fn xml_of(record: &Record) -> Option<&String> {
    match record {
        Record::Account(
            AccountData::VCard(xml) | AccountData::PrivateXml(xml) | AccountData::PrivacyList(xml),
        ) => Some(xml),
        Record::Account(AccountData::Request { xml, .. }) => xml.as_ref(),
        Record::Offline(message) => Some(&message.xml),
        Record::Pubsub(PubsubData::Item(item)) => item.xml.as_ref(),
        _ => None,
    }
}
