//! Conformance tests for the records that features store per account.

use rookery_stanza::BareJid;

use super::{account, credentials, jid};
use rookery_storage::StoreError;
use rookery_storage::{AccountDataStore, AccountRecordStore, WriteFencingToken};
use rookery_storage::{
    AccountRecord, AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome, SearchTerm,
};

const CARD: &str = "card";
const NOTE: &str = "note";

fn put(kind: &'static str, name: &str, value: &[u8]) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind,
        name: name.to_owned(),
        value: value.to_vec(),
        terms: Vec::new(),
    }
}

/// A write of a record with these search terms.
fn put_with_terms(name: &str, terms: &[(&'static str, &str)]) -> AccountRecordWrite {
    let term = |(field, text): &(&'static str, &str)| SearchTerm {
        field,
        text: (*text).to_owned(),
    };
    AccountRecordWrite::Put {
        kind: CARD,
        name: name.to_owned(),
        value: name.as_bytes().to_vec(),
        terms: terms.iter().map(term).collect(),
    }
}

fn remove(kind: &'static str, name: &str) -> AccountRecordWrite {
    AccountRecordWrite::Remove {
        kind,
        name: name.to_owned(),
    }
}

fn datum(kind: &str, name: &str, value: &[u8]) -> AccountRecord {
    AccountRecord {
        kind: kind.to_owned(),
        name: name.to_owned(),
        value: value.to_vec(),
    }
}

async fn update(
    store: &impl AccountRecordStore,
    account: &BareJid,
    limit: u64,
    writes: Vec<AccountRecordWrite>,
) -> Result<RecordUpdateOutcome, StoreError> {
    let update = AccountRecordUpdate {
        account: account.clone(),
        writes,
        limit,
    };
    store.update_data(update, WriteFencingToken::NONE).await
}

/// Applies writes that are within the quota.
async fn change(
    store: &impl AccountRecordStore,
    account: &BareJid,
    writes: Vec<AccountRecordWrite>,
) -> Result<(), StoreError> {
    let written = update(store, account, u64::MAX, writes).await?;
    assert_eq!(written, RecordUpdateOutcome::Done);
    Ok(())
}

/// Loading an account returns its records of the requested kinds, sorted and unchanged.
pub async fn records_are_loaded_with_the_account(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let all: Vec<u8> = (0..=u8::MAX).collect();
    let writes = vec![
        put(NOTE, "b", &all),
        put(NOTE, "a", b""),
        put(CARD, "", b"1"),
    ];
    change(store, &romeo, writes).await?;
    let loaded = |kinds: &'static [&'static str]| {
        let romeo = &romeo;
        async move {
            let state = store.load_account(romeo, kinds).await?;
            Ok::<_, StoreError>(state.map(|state| state.data))
        }
    };
    let notes = [datum(NOTE, "a", b""), datum(NOTE, "b", &all)];
    assert_eq!(loaded(&[NOTE]).await?.as_deref(), Some(&notes[..]));
    let [first, second] = notes;
    let both = [datum(CARD, "", b"1"), first, second];
    assert_eq!(loaded(&[NOTE, CARD]).await?.as_deref(), Some(&both[..]));
    assert_eq!(loaded(&[]).await?.as_deref(), Some(&[][..]));
    Ok(())
}

/// Writing a record replaces the one with the same kind and name.
pub async fn writing_a_record_replaces_the_previous_one(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    change(store, &romeo, vec![put(NOTE, "a", b"1")]).await?;
    change(store, &romeo, vec![put(NOTE, "a", b"2")]).await?;
    let read = store.read_data(&romeo, NOTE, None).await?;
    assert_eq!(read, [datum(NOTE, "a", b"2")]);
    Ok(())
}

/// Records can be read by kind, or by kind and name.
pub async fn records_are_read_by_kind_and_name(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let writes = vec![
        put(NOTE, "b", b"2"),
        put(NOTE, "a", b"1"),
        put(CARD, "a", b"3"),
    ];
    change(store, &romeo, writes).await?;
    let (first, second) = (datum(NOTE, "a", b"1"), datum(NOTE, "b", b"2"));
    let read = store.read_data(&romeo, NOTE, None).await?;
    assert_eq!(read, [first, second.clone()]);
    assert_eq!(store.read_data(&romeo, NOTE, Some("b")).await?, [second]);
    assert_eq!(store.read_data(&romeo, NOTE, Some("")).await?, []);
    Ok(())
}

/// Records cannot be read or written for a missing account.
pub async fn there_are_no_records_without_an_account(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let nobody = jid("nobody@montague.example");
    let written = update(store, &nobody, u64::MAX, vec![put(NOTE, "a", b"1")]).await?;
    assert_eq!(written, RecordUpdateOutcome::NoSuchAccount);
    assert_eq!(store.load_account(&nobody, &[NOTE]).await?, None);
    account(store, "nobody@montague.example").await?;
    assert_eq!(store.read_data(&nobody, NOTE, None).await?, []);
    Ok(())
}

/// An update changes nothing if the account's records, including their names, would then exceed the
/// quota.
pub async fn an_update_over_the_quota_changes_nothing(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let fits = update(store, &romeo, 6, vec![put(NOTE, "a", b"12345")]).await?;
    assert_eq!(fits, RecordUpdateOutcome::Done);
    let writes = vec![put(CARD, "b", b""), remove(NOTE, "b")];
    assert_eq!(
        update(store, &romeo, 6, writes).await?,
        RecordUpdateOutcome::QuotaExceeded
    );
    let writes = vec![remove(NOTE, "a"), put(NOTE, "c", b"123456")];
    assert_eq!(
        update(store, &romeo, 6, writes).await?,
        RecordUpdateOutcome::QuotaExceeded
    );
    let read = store.read_data(&romeo, NOTE, None).await?;
    assert_eq!(read, [datum(NOTE, "a", b"12345")]);
    assert_eq!(store.read_data(&romeo, CARD, None).await?, []);
    Ok(())
}

/// An account above a lowered quota can still shrink its records.
pub async fn a_shrinking_update_is_allowed_over_the_quota(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    change(store, &romeo, vec![put(NOTE, "a", &[0; 100])]).await?;
    let less = update(store, &romeo, 10, vec![put(NOTE, "a", &[0; 50])]).await?;
    assert_eq!(less, RecordUpdateOutcome::Done);
    let same = update(store, &romeo, 10, vec![put(NOTE, "a", &[1; 50])]).await?;
    assert_eq!(same, RecordUpdateOutcome::QuotaExceeded);
    Ok(())
}

/// The writes of one update are applied in order, so a later write overrides an earlier one.
pub async fn writes_to_records_are_made_in_order(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let writes = vec![
        put(NOTE, "a", b"1"),
        AccountRecordWrite::Clear { kind: NOTE },
        put(NOTE, "b", b"2"),
        put(NOTE, "c", b"3"),
        remove(NOTE, "c"),
        remove(NOTE, "d"),
    ];
    change(store, &romeo, writes).await?;
    let read = store.read_data(&romeo, NOTE, None).await?;
    assert_eq!(read, [datum(NOTE, "b", b"2")]);
    Ok(())
}

/// Accounts cannot see or change each other's records.
pub async fn records_of_different_accounts_are_isolated(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let romeo = account(store, "romeo@montague.example").await?;
    let juliet = account(store, "juliet@capulet.example").await?;
    change(store, &romeo, vec![put(NOTE, "a", b"1")]).await?;
    change(store, &juliet, vec![put(NOTE, "a", b"2")]).await?;
    change(
        store,
        &romeo,
        vec![AccountRecordWrite::Clear { kind: NOTE }],
    )
    .await?;
    assert_eq!(store.read_data(&romeo, NOTE, None).await?, []);
    let read = store.read_data(&juliet, NOTE, None).await?;
    assert_eq!(read, [datum(NOTE, "a", b"2")]);
    Ok(())
}

/// A search returns a host's records that match all terms, sorted by localpart, up to a limit.
pub async fn records_are_found_by_search_term_prefix(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let people = [
        ("romeo@montague.example", "romeo", "montague"),
        ("benvolio@montague.example", "ben", "montague"),
        ("lady@montague.example", "lady", "montagu_"),
        ("rosaline@capulet.example", "rosaline", "montague"),
    ];
    for (address, first, last) in people {
        let person = account(store, address).await?;
        let writes = vec![put_with_terms(first, &[("first", first), ("last", last)])];
        change(store, &person, writes).await?;
    }
    let hidden = account(store, "hidden@montague.example").await?;
    change(store, &hidden, vec![put(CARD, "hidden", b"")]).await?;
    let found = |terms: &[(&'static str, &str)], limit| {
        let term = |(field, text): &(&'static str, &str)| SearchTerm {
            field,
            text: (*text).to_owned(),
        };
        let terms = terms.iter().map(term).collect();
        async move {
            let found = store.find_data("montague.example", CARD, terms, limit);
            let names = found.await?.into_iter().map(|(jid, datum)| {
                assert_eq!(datum.name.as_bytes(), datum.value);
                (jid.to_string(), datum.name)
            });
            Ok::<_, StoreError>(names.map(|(_, name)| name).collect::<Vec<_>>())
        }
    };
    assert_eq!(found(&[("last", "montague")], 9).await?, ["ben", "romeo"]);
    assert_eq!(found(&[("last", "montagu_")], 9).await?, ["lady"]);
    assert_eq!(found(&[("first", "r"), ("last", "m")], 9).await?, ["romeo"]);
    assert_eq!(found(&[("last", "romeo")], 9).await?, Vec::<String>::new());
    assert_eq!(found(&[], 2).await?, ["ben", "lady"]);

    // Enough domains that a store searches them in several steps.
    let empty = (0..600).map(|number| format!("{number}.example"));
    let mut domains: Vec<_> = empty.chain(["capulet.example".to_owned()]).collect();
    for expected in [&[people[3].0][..], &[people[0].0, people[3].0]] {
        let terms = vec![SearchTerm {
            field: "first",
            text: "ro".to_owned(),
        }];
        let found = store.find_in_domains(&domains, CARD, terms).await?;
        let mut owners: Vec<_> = found.iter().map(|(jid, _)| jid.as_str()).collect();
        owners.sort_unstable();
        assert_eq!(owners, expected);
        domains.insert(0, "montague.example".to_owned());
    }
    Ok(())
}

/// Search terms are removed with their record and with their account.
pub async fn search_terms_are_removed_with_their_record(
    store: &impl AccountDataStore,
) -> Result<(), StoreError> {
    let count = || async {
        let found = store.find_data("montague.example", CARD, Vec::new(), 9);
        Ok::<_, StoreError>(found.await?.len())
    };
    let romeo = account(store, "romeo@montague.example").await?;
    change(
        store,
        &romeo,
        vec![put_with_terms("a", &[("first", "romeo")])],
    )
    .await?;
    assert_eq!(count().await?, 1);
    change(store, &romeo, vec![put(CARD, "a", b"")]).await?;
    assert_eq!(count().await?, 0);
    change(
        store,
        &romeo,
        vec![put_with_terms("a", &[("first", "romeo")])],
    )
    .await?;
    assert!(store.delete_account(&romeo).await?);
    assert_eq!(count().await?, 0);
    let created = vec![(romeo.clone(), credentials(1))];
    store.create_accounts(created).await?;
    assert_eq!(store.read_data(&romeo, CARD, None).await?, []);
    Ok(())
}
