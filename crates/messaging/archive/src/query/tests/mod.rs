//! XEP-0313 queries against an in-memory log.

mod model;

use rookery_stanza::payload::archive::MamFin;
use rookery_stanza::payload::result_set::ResultSetRequest;
use rookery_stanza::{Stanza, ns};
use rookery_storage::message_log::{
    self, AppendOutcome, MemoryMessageLog, MessageLog, MessageLogPagingExt as _,
    MessageStoragePurpose, StanzaDedupId,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use tokio::runtime::{Builder, Runtime};

use super::*;

/// The receive time of the first message; later ones follow at one-second intervals.
const START: u64 = 1_278_803_305_000;
const SECOND: u64 = 1_000;

const LIMITS: ArchiveQueryLimits = ArchiveQueryLimits {
    default_page: 3,
    largest_page: 5,
    ids: 4,
    count: 10,
    allows_search: true,
};

fn juliet() -> BareJid {
    BareJid::parse("juliet@capulet.lit").unwrap()
}

fn jid(text: &str) -> Jid {
    Jid::parse(text).unwrap()
}

fn runtime() -> Runtime {
    Builder::new_current_thread().build().unwrap()
}

/// Juliet's archive.
struct TestArchive {
    log: MemoryMessageLog,
    ids: Vec<StoredMessageId>,
    runtime: Runtime,
}

/// The results that a client received.
#[derive(Debug, PartialEq)]
struct ReceivedPage {
    /// The archive positions of the messages, in the order received.
    places: Vec<usize>,
    finish: MamFin,
}

impl TestArchive {
    /// Creates an archive with one message for each of these correspondents.
    fn with(correspondents: &[&str]) -> Self {
        let mut archive = Self {
            log: MemoryMessageLog::new(),
            ids: Vec::new(),
            runtime: runtime(),
        };
        for (number, with) in (0..).zip(correspondents) {
            archive.append(number, with, MessageStoragePurpose::Archive);
        }
        archive
    }

    fn append(&mut self, number: u64, with: &str, purpose: MessageStoragePurpose) {
        let payload = format!("<message from='{with}' to='juliet@capulet.lit' id='{number}'/>");
        self.append_payload(number, with, purpose, payload);
    }

    fn append_payload(
        &mut self,
        number: u64,
        with: &str,
        purpose: MessageStoragePurpose,
        payload: String,
    ) {
        let message = MessageRowWithoutId {
            ingress: StanzaDedupId {
                session: 1,
                count: number,
            },
            received: START + number * SECOND,
            origin: None,
            payload: payload.into(),
            account: juliet(),
            epoch: 0,
            with: jid(with),
            purpose,
        };
        let appended = self
            .runtime
            .block_on(self.log.append_drafts(vec![message]))
            .unwrap();
        match appended[..] {
            [AppendOutcome::Stored(id)] => self.ids.push(id),
            ref other => panic!("{other:?}"),
        }
    }

    fn id(&self, place: usize) -> Box<str> {
        self.ids[place].to_string().into()
    }

    /// Drives a query by performing its log reads.
    fn results(&self, query: MamQuery) -> Result<ArchiveResultIter, StanzaError> {
        let asker = jid("juliet@capulet.lit/chamber");
        let context = ArchiveOwnerAndRequester {
            archive: &juliet(),
            requester: &asker,
        };
        let (mut query, mut question) = ArchiveQuery::new(query, context, &LIMITS)?;
        loop {
            let answer = self.runtime.block_on(self.answer(question));
            match query.on_read_result(answer)? {
                ArchiveQueryStep::Send(results) => return Ok(results),
                ArchiveQueryStep::Read(next, another) => (query, question) = (next, another),
            }
        }
    }

    async fn answer(&self, question: ArchiveStoreRead) -> ArchiveStoreReadResult {
        match question {
            ArchiveStoreRead::Rows(ids) => {
                ArchiveStoreReadResult::Rows(self.log.rows(&juliet(), ids).await.unwrap())
            }
            ArchiveStoreRead::Page(page) => {
                ArchiveStoreReadResult::Page(self.log.page(&juliet(), page).await.unwrap())
            }
            ArchiveStoreRead::Search(page, text) => {
                let found = self.log.search(&juliet(), page, &text).await.unwrap();
                found.map_or(
                    ArchiveStoreReadResult::SearchLimitReached,
                    ArchiveStoreReadResult::Page,
                )
            }
            ArchiveStoreRead::Count(filter, limit) => ArchiveStoreReadResult::Count(
                self.log.count(&juliet(), filter, limit).await.unwrap(),
            ),
        }
    }

    fn ask(&self, query: MamQuery) -> Result<ReceivedPage, Condition> {
        let results = self.results(query).map_err(|error| error.condition)?;
        let finish = results.finish().clone();
        let place = |message: Stanza| {
            let result = message.child("result", ns::ARCHIVE).unwrap().unwrap();
            let id = result.attribute("id").unwrap();
            self.ids
                .iter()
                .position(|known| known.to_string() == id)
                .unwrap()
        };
        let places = results.map(place).collect::<Vec<_>>();
        Ok(ReceivedPage { places, finish })
    }

    /// Runs a query. Returns the index in the archive of each result, and whether the reply says `complete='true'`.
    fn places(&self, query: MamQuery) -> (Vec<usize>, bool) {
        let got = self.ask(query).unwrap();
        let ends = got.finish.page.bounds;
        let (mut lowest, mut highest) = (None, None);
        for place in &got.places {
            lowest = Some(lowest.unwrap_or(*place).min(*place));
            highest = Some(highest.unwrap_or(*place).max(*place));
        }
        assert_eq!(
            ends.as_ref().map(|ends| ends.first.clone()),
            lowest.map(|place| self.id(place))
        );
        assert_eq!(
            ends.map(|ends| ends.last),
            highest.map(|place| self.id(place))
        );
        (got.places, got.finish.complete)
    }
}

/// Builds a query for up to `max` messages at this paging position (XEP-0059).
fn page(max: u32, place: PagePosition) -> MamQuery {
    MamQuery {
        page: ResultSetRequest {
            max: Some(max),
            position: place,
        },
        ..MamQuery::default()
    }
}

const ROMEO: &str = "romeo@montague.lit/orchard";
const NURSE: &str = "nurse@capulet.lit/chamber";

#[test]
fn messages_are_returned_in_order_and_unchanged_s4_2() {
    let archive = TestArchive::with(&[ROMEO, NURSE]);
    let query = MamQuery {
        query_id: Some("f27".into()),
        ..MamQuery::default()
    };
    let mut results = archive.results(query).unwrap();
    let mut written = Vec::new();
    results.next().unwrap().write(&mut written);
    assert_eq!(
        String::from_utf8(written).unwrap(),
        format!(
            "<message from='juliet@capulet.lit' to='juliet@capulet.lit/chamber'>\
             <result xmlns='urn:xmpp:mam:2' queryid='f27' id='{}'><forwarded xmlns='urn:xmpp:forward:0'>\
             <delay xmlns='urn:xmpp:delay' stamp='2010-07-10T23:08:25Z'/>\
             <message xmlns='jabber:client' from='romeo@montague.lit/orchard' to='juliet@capulet.lit' id='0'/>\
             </forwarded></result></message>",
            archive.id(0)
        )
    );
    assert_eq!(results.len(), 1);
    let fin = results.finish().to_element().to_bytes("");
    assert_eq!(
        String::from_utf8(fin.to_vec()).unwrap(),
        format!(
            "<fin xmlns='urn:xmpp:mam:2' complete='true'><set xmlns='http://jabber.org/protocol/rsm'>\
             <first>{}</first><last>{}</last></set></fin>",
            archive.id(0),
            archive.id(1)
        )
    );
}

#[test]
fn an_empty_archive_answers_with_nothing_s4_1() {
    let got = TestArchive::with(&[]).ask(MamQuery::default()).unwrap();
    let finish = MamFin {
        complete: true,
        ..MamFin::default()
    };
    assert_eq!((got.places, got.finish), (Vec::new(), finish));
}

#[test]
fn paging_works_forwards_and_backwards_s4_3() {
    let archive = TestArchive::with(&[ROMEO; 7]);
    assert_eq!(archive.places(MamQuery::default()), (vec![0, 1, 2], false));
    assert_eq!(
        archive.places(page(2, PagePosition::First)),
        (vec![0, 1], false)
    );
    assert_eq!(
        archive.places(page(2, PagePosition::After(archive.id(1)))),
        (vec![2, 3], false)
    );
    assert_eq!(
        archive.places(page(2, PagePosition::After(archive.id(4)))),
        (vec![5, 6], true)
    );
    assert_eq!(
        archive.places(page(2, PagePosition::Last)),
        (vec![5, 6], false)
    );
    assert_eq!(
        archive.places(page(2, PagePosition::Before(archive.id(5)))),
        (vec![3, 4], false)
    );
    assert_eq!(
        archive.places(page(2, PagePosition::Before(archive.id(2)))),
        (vec![0, 1], true)
    );
    assert_eq!(
        archive.places(page(2, PagePosition::After(archive.id(6)))),
        (vec![], true)
    );
    assert_eq!(
        archive.places(page(900, PagePosition::First)),
        (vec![0, 1, 2, 3, 4], false),
        "capped at the page limit"
    );
    assert_eq!(
        archive.places(page(2, PagePosition::Index(0))),
        (vec![0, 1], false)
    );
}

#[test]
fn a_page_requested_by_index_reports_its_index_xep0059_s2_6() {
    let archive = TestArchive::with(&[ROMEO; 3]);
    let index = |place| {
        let ends = archive.ask(page(2, place)).unwrap().finish.page.bounds;
        ends.unwrap().index
    };
    assert_eq!(
        (index(PagePosition::Index(0)), index(PagePosition::First)),
        (Some(0), None)
    );
}

#[test]
fn a_flipped_page_has_the_same_messages_in_reverse_s4_3_4() {
    let archive = TestArchive::with(&[ROMEO; 7]);
    for (place, forward) in [
        (PagePosition::First, [0, 1, 2]),
        (PagePosition::Last, [4, 5, 6]),
    ] {
        let query = page(3, place);
        assert_eq!(archive.places(query.clone()), (forward.to_vec(), false));
        let flipped = MamQuery {
            flip: true,
            ..query
        };
        let backward = forward.iter().rev().copied().collect();
        assert_eq!(archive.places(flipped), (backward, false));
    }
}

#[test]
fn messages_are_found_by_correspondent_s4_1_1() {
    let own = "juliet@capulet.lit/balcony";
    let archive = TestArchive::with(&[ROMEO, NURSE, "romeo@montague.lit/garden", own]);
    let with = |text: &str| MamQuery {
        with: Some(jid(text)),
        ..MamQuery::default()
    };
    assert_eq!(archive.places(with("romeo@montague.lit")).0, [0, 2]);
    assert_eq!(archive.places(with("romeo@montague.lit/garden")).0, [2]);
    assert_eq!(
        archive.places(with("juliet@capulet.lit")).0,
        [3],
        "messages to herself"
    );
    assert_eq!(archive.places(with("tybalt@capulet.lit")), (vec![], true));
}

#[test]
fn messages_are_found_by_time_s4_1_2() {
    let archive = TestArchive::with(&[ROMEO; 5]);
    let at = |place: u64| Some(i64::try_from(START + place * SECOND).unwrap());
    let between = |start, end| MamQuery {
        start,
        end,
        ..page(5, PagePosition::First)
    };
    assert_eq!(archive.places(between(at(3), None)).0, [3, 4]);
    assert_eq!(archive.places(between(None, at(1))).0, [0, 1]);
    assert_eq!(archive.places(between(at(1), at(1))).0, [1]);
    assert_eq!(archive.places(between(at(2), at(1))).0, [0; 0]);
    assert_eq!(archive.places(between(Some(-5), Some(-1))).0, [0; 0]);
}

#[test]
fn messages_are_found_by_id_s4_1_3() {
    let archive = TestArchive::with(&[ROMEO; 7]);
    let id = |place| Some(archive.id(place));
    let between = |after_id, before_id, query| MamQuery {
        after_id,
        before_id,
        ..query
    };
    let first = page(5, PagePosition::First);
    assert_eq!(
        archive.places(between(id(2), None, first.clone())).0,
        [3, 4, 5, 6]
    );
    assert_eq!(
        archive.places(between(id(2), id(5), first.clone())).0,
        [3, 4]
    );
    assert_eq!(archive.places(between(None, id(2), first)).0, [0, 1]);
    let last = page(2, PagePosition::Last);
    assert_eq!(archive.places(between(None, id(5), last)).0, [3, 4]);
    let next = page(2, PagePosition::After(archive.id(3)));
    assert_eq!(
        archive.places(between(id(1), id(6), next)),
        (vec![4, 5], true),
        "both bounds hold"
    );
    let ids = |places: &[usize], query: MamQuery| MamQuery {
        ids: places.iter().map(|place| archive.id(*place)).collect(),
        ..query
    };
    let all = page(5, PagePosition::First);
    assert_eq!(
        archive.places(ids(&[4, 1, 4], all.clone())),
        (vec![1, 4], true)
    );
    assert_eq!(
        archive.places(ids(&[4, 1, 6], page(2, PagePosition::First))),
        (vec![1, 4], false)
    );
    assert_eq!(
        archive.places(ids(&[4, 1, 6], page(2, PagePosition::Last))),
        (vec![4, 6], false)
    );
    assert_eq!(
        archive.places(ids(&[4, 1, 6], page(2, PagePosition::After(archive.id(4))))),
        (vec![6], true)
    );
    assert_eq!(
        archive.places(between(id(2), None, ids(&[4, 1], all))),
        (vec![4], true)
    );
}

#[test]
fn large_messages_requested_by_id_span_several_pages_s4_1_3() {
    let mut archive = TestArchive::with(&[ROMEO]);
    for number in 1..6 {
        let body = "x".repeat(message_log::PAGE_BYTES / 2 + 1);
        let payload = format!("<message from='{ROMEO}'><body>{body}</body></message>");
        archive.append_payload(number, ROMEO, MessageStoragePurpose::Archive, payload);
    }
    let ids = |place: PagePosition| MamQuery {
        ids: [1, 3, 4, 5].map(|place| archive.id(place)).into(),
        ..page(5, place)
    };
    assert_eq!(
        archive.places(ids(PagePosition::First)),
        (vec![1, 3], false)
    );
    let next = ids(PagePosition::After(archive.id(3)));
    assert_eq!(archive.places(next), (vec![4, 5], true));
    assert_eq!(archive.places(ids(PagePosition::Last)), (vec![4, 5], false));
    let missing = MamQuery {
        ids: vec![archive.id(1), archive.id(3), archive.id(4), "z".into()],
        ..MamQuery::default()
    };
    assert_eq!(archive.ask(missing), Err(Condition::ItemNotFound));
}

#[test]
fn ids_that_are_not_in_the_archive_are_errors_s4_1_3_s4_3_2() {
    let mut archive = TestArchive::with(&[ROMEO; 3]);
    archive.append(3, ROMEO, MessageStoragePurpose::Delivery(Vec::new()));
    let kept = archive.id(3);
    for id in [
        "28482-98726-73623",
        "0123456789abcdef0123456789abcdef",
        &kept,
    ] {
        let id: Box<str> = id.into();
        let known = archive.id(1);
        let queries = [
            page(1, PagePosition::After(id.clone())),
            page(1, PagePosition::Before(id.clone())),
            MamQuery {
                after_id: Some(id.clone()),
                ..MamQuery::default()
            },
            MamQuery {
                before_id: Some(id.clone()),
                ..MamQuery::default()
            },
            MamQuery {
                ids: vec![known.clone(), id.clone()],
                ..MamQuery::default()
            },
            // An unknown `after-id` or `before-id` is an error even if the paging cursor is a known id.
            MamQuery {
                after_id: Some(id.clone()),
                ..page(1, PagePosition::After(known.clone()))
            },
            MamQuery {
                before_id: Some(id.clone()),
                ..page(1, PagePosition::Before(known.clone()))
            },
            MamQuery {
                ids: vec![known.clone()],
                ..page(1, PagePosition::After(id.clone()))
            },
            MamQuery {
                after_id: Some(id),
                ..page(0, PagePosition::First)
            },
        ];
        for query in queries {
            assert_eq!(
                archive.ask(query.clone()),
                Err(Condition::ItemNotFound),
                "{query:?}"
            );
        }
    }
}

#[test]
fn max_zero_returns_only_the_count_xep0059_s2_7() {
    let archive = TestArchive::with(&[ROMEO, NURSE, ROMEO]);
    let count = |query| {
        let got = archive.ask(query).unwrap();
        assert_eq!(got.places, [0; 0]);
        (got.finish.page.count, got.finish.complete)
    };
    assert_eq!(count(page(0, PagePosition::First)), (Some(3), false));
    let with = MamQuery {
        with: Some(jid("romeo@montague.lit")),
        ..page(0, PagePosition::Last)
    };
    assert_eq!(count(with), (Some(2), false));
    let nobody = MamQuery {
        with: Some(jid("tybalt@capulet.lit")),
        ..page(0, PagePosition::First)
    };
    assert_eq!(count(nobody), (Some(0), true));
    let since = |row| MamQuery {
        after_id: Some(archive.id(row)),
        ..page(0, PagePosition::First)
    };
    assert_eq!(count(since(0)), (Some(2), false));
    assert_eq!(count(since(2)), (Some(0), true));
    let until = MamQuery {
        before_id: Some(archive.id(2)),
        ..since(0)
    };
    assert_eq!(count(until), (Some(1), false));
    // The count covers all matches, wherever the page begins.
    let place = PagePosition::After(archive.id(1).to_string().into());
    assert_eq!(count(page(0, place)), (Some(3), false));
    let many = TestArchive::with(&[ROMEO; 10])
        .ask(page(0, PagePosition::First))
        .unwrap();
    assert_eq!(
        many.finish.page.count, None,
        "a large archive is not counted"
    );
}

#[test]
fn unsupported_or_oversized_queries_are_refused() {
    let archive = TestArchive::with(&[ROMEO]);
    let node = MamQuery {
        node: Some("princely_musings".into()),
        ..MamQuery::default()
    };
    assert_eq!(archive.ask(node), Err(Condition::FeatureNotImplemented));
    assert_eq!(
        archive.ask(page(1, PagePosition::Index(1))),
        Err(Condition::FeatureNotImplemented)
    );
    let ids = MamQuery {
        ids: vec![archive.id(0); 5],
        ..MamQuery::default()
    };
    assert_eq!(archive.ask(ids), Err(Condition::NotAcceptable));
}

#[test]
fn querying_another_users_archive_is_forbidden_s8_1() {
    let asker = jid("romeo@montague.lit/orchard");
    let context = ArchiveOwnerAndRequester {
        archive: &juliet(),
        requester: &asker,
    };
    let refused = ArchiveQuery::new(MamQuery::default(), context, &LIMITS).unwrap_err();
    assert_eq!(refused.condition, Condition::Forbidden);
}

#[test]
fn a_mismatched_log_result_is_an_internal_error() {
    let asker = jid("juliet@capulet.lit/chamber");
    let context = ArchiveOwnerAndRequester {
        archive: &juliet(),
        requester: &asker,
    };
    let (query, _) = ArchiveQuery::new(MamQuery::default(), context, &LIMITS).unwrap();
    let refused = query
        .on_read_result(ArchiveStoreReadResult::Count(1))
        .unwrap_err();
    assert_eq!(refused.condition, Condition::InternalServerError);
}

#[test]
fn metadata_reports_the_first_and_last_message_s5() {
    let archive = TestArchive::with(&[ROMEO; 3]);
    let span = archive
        .runtime
        .block_on(archive.log.span(&juliet()))
        .unwrap();
    let extent = metadata(span).extent.unwrap();
    assert_eq!(
        (extent.start.id, extent.end.id),
        (archive.id(0), archive.id(2))
    );
    assert_eq!(extent.end.timestamp - extent.start.timestamp, 2_000);
    assert_eq!(metadata(None).extent, None);
}
