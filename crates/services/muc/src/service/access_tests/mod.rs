//! Plays random actions on a room and its store, and checks every route of its messages against a model.

mod model;
mod stanzas;

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::FutureExt as _;
use proptest::prelude::*;
use rookery_archive::followers::{SubscribedArchives, Subscription, UnreadQuery};
use rookery_archive::query::{ArchiveOwnerAndRequester, ArchiveQueryLimits};
use rookery_archive::reader::ArchiveReader;
use rookery_homes::ActorInputOutcome as _;
use rookery_lifecycle::{DomainSet, ReloadableSettings};
use rookery_stanza::payload::archive::MamQuery;
use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind};
use rookery_stanza::{Jid, Stanza, StanzaDedupId, ns as names};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::{ArchiveFilter, MemoryMessageLog};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{FencedStoreWriter, StoreAndMessageLog, StoredEntityKind, WriteFencingToken};
use rookery_xml::Element;

use self::model::{Action, Message, Model, Setting, USERS, action};
use self::stanzas::{OWNER, SERVICE, client, room};
use super::store::RoomStore;
use crate::home::{FollowerOutput, LoadedRoom, RoomActionAfterWrite, RoomWritesAndActions};
use crate::room::followers::expiring_term;
use crate::room::record::RoomConfigRecord;
use crate::room::{Room, RoomInputOutcome, SharedRoomConfig, record};

const NOW: u64 = 1_700_000_000_000;
const HISTORY: usize = 20;

/// The ways in which a room sends a message unasked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Route {
    Live,
    History,
    Wrapper,
    Push,
}

/// A route, a user and a message.
type Delivery = (Route, usize, usize);

/// A room with its store, which takes inputs in batches as its actor does.
struct Run {
    model: Model,
    store: RoomStore,
    handle: FencedStoreWriter,
    home: LoadedRoom,
    batch: Vec<RoomWritesAndActions>,
    /// The first message of the batch.
    unsent: usize,
    writes: u64,
    now: u64,
    expected: BTreeSet<Delivery>,
    delivered: BTreeSet<Delivery>,
}

/// The stores in memory never wait.
fn ready<T, E: std::fmt::Debug>(work: impl Future<Output = Result<T, E>>) -> T {
    work.now_or_never().unwrap().unwrap()
}

fn config() -> Arc<SharedRoomConfig> {
    Arc::new(SharedRoomConfig {
        hooks: rookery_delivery::Hooks::default(),
        config: ReloadableSettings::default(),
        secret: vec![7; 32],
        searchable: DomainSet::default(),
        administrators: ReloadableSettings::default(),
        defences: crate::room::RoomDefences::default(),
    })
}

fn entities(store: &RoomStore) -> StoreAndMessageLog {
    StoreAndMessageLog {
        store: Arc::clone(&store.store),
        log: Arc::clone(&store.log),
    }
}

fn open(store: &RoomStore) -> (FencedStoreWriter, Room) {
    let (kind, fence) = (StoredEntityKind::Room, WriteFencingToken::NONE);
    let (handle, state) = ready(FencedStoreWriter::open(
        entities(store),
        room(),
        kind,
        fence,
        record::KINDS,
    ));
    let records = state.map(|it| it.data).unwrap_or_default();
    (handle, Room::load(room(), config(), &records).unwrap())
}

/// The number of the test's message in a stanza, however it is wrapped.
fn number_in(stanza: &Stanza) -> Option<usize> {
    let mut xml = Vec::new();
    stanza.write(&mut xml);
    let xml = String::from_utf8(xml).unwrap().replace('"', "'");
    xml.split_once(" id='m")?.1.split_once('\'')?.0.parse().ok()
}

impl Run {
    fn new() -> Self {
        let store = RoomStore {
            store: Arc::new(MemoryStore::new()),
            log: Arc::new(MemoryMessageLog::new()),
        };
        let (handle, new) = open(&store);
        let mut run = Self {
            model: Model::new(),
            store,
            handle,
            home: LoadedRoom::new(new, true, 1),
            batch: Vec::new(),
            unsent: 0,
            writes: 0,
            now: NOW,
            expected: BTreeSet::new(),
            delivered: BTreeSet::new(),
        };
        run.send(stanzas::join(OWNER, "owner"));
        run.send(stanzas::configure(&[
            ("persistentroom", "1"),
            ("allow_subscription", "1"),
            ("roomsecret", ""),
        ]));
        run
    }

    fn send(&mut self, stanza: Stanza) {
        self.batch.push(self.home.handle(stanza, None, self.now));
    }

    fn play(&mut self, action: Action) {
        if matches!(action, Action::Restart) {
            return self.restart();
        }
        let number = self.model.messages.len();
        for stanza in stanzas::of(action, number) {
            self.send(stanza);
        }
        self.model.apply(action);
        let model = &self.model;
        for user in 0..USERS {
            let is_joined = model.users[user].is_joined;
            match action {
                Action::Say(_) if is_joined => self.expected.extend([(Route::Live, user, number)]),
                Action::Say(Message::Mention) if model.is_away(user) && model.is_insider(user) => {
                    self.expected.insert((Route::Push, user, number));
                }
                Action::Join(it) if it == user && is_joined => {
                    let history = model.history.iter().rev().take(HISTORY);
                    self.expected
                        .extend(history.map(|it| (Route::History, user, *it)));
                }
                _ => {}
            }
        }
        if self.batch.iter().any(RoomWritesAndActions::ends_batch) {
            self.flush();
        }
    }

    /// Loads the room from the store, as after a crash. It may repeat messages, but only to those who may have them.
    fn restart(&mut self) {
        self.flush();
        let (handle, loaded) = open(&self.store);
        let stored = ready(self.store.load_history(loaded, handle.last_id(), self.now));
        (self.home, self.batch) = LoadedRoom::reopened(stored, &[], 2);
        // Sooner than this, a join would count as resent.
        (self.handle, self.now) = (handle, self.now + 61_000);
        self.model.apply(Action::Restart);
        for repeated @ (route, user, number) in self.perform() {
            let is_allowed = match route {
                Route::Push => self.model.users[user].has_phone,
                Route::Wrapper => self.model.users[user].kept.contains(&number),
                _ => self.expected.contains(&repeated),
            };
            assert!(is_allowed, "{repeated:?}");
        }
    }

    /// Stores the batch, and returns the deliveries that follow.
    fn perform(&mut self) -> BTreeSet<Delivery> {
        let (mut batch, mut sent, mut published) =
            (std::mem::take(&mut self.batch), Vec::new(), Vec::new());
        self.writes += 1;
        let (write, ingress) = (
            self.home.write(batch.iter_mut().collect()),
            StanzaDedupId {
                session: self.writes,
                count: 0,
            },
        );
        let rows = ready(self.store.write(&self.handle, write, Vec::new(), ingress));
        self.home.written(batch.iter_mut().collect(), &rows);
        for action in batch
            .into_iter()
            .flat_map(|it| self.home.perform(it, self.now).0)
        {
            match action {
                RoomActionAfterWrite::One(stanza) => sent.push((
                    Route::History,
                    stanza.to.clone().into_iter().collect(),
                    stanza,
                )),
                RoomActionAfterWrite::Many(stanza, to)
                    if stanza.has("mentions", "urn:xmpp:mmn:0") =>
                {
                    sent.push((Route::Push, to, stanza));
                }
                RoomActionAfterWrite::Many(stanza, to) => sent.push((Route::Live, to, stanza)),
                RoomActionAfterWrite::Followers(FollowerOutput::Message(it)) => published.push(it),
                RoomActionAfterWrite::Followers(FollowerOutput::Event(it)) => {
                    sent.push((
                        Route::Wrapper,
                        it.to.into_iter().map(|it| it.0).collect(),
                        it.stanza,
                    ));
                }
                _ => {}
            }
        }
        for (update, to) in self.home.room.updates(&published, |_| true) {
            let (header, stanzas) = RoomUpdate::parse(&update.with_to(to[0].clone())).unwrap();
            let route = if header.kind == RoomUpdateKind::Wake {
                Route::Push
            } else {
                Route::Wrapper
            };
            sent.extend(stanzas.into_iter().map(|it| (route, to.clone(), it)));
        }
        let mut deliveries = BTreeSet::new();
        for (route, to, stanza) in sent {
            let is_meant =
                |user: &usize| to.iter().any(|it: &Jid| it.bare() == client(*user).bare());
            deliveries.extend(
                (0..USERS)
                    .filter(is_meant)
                    .filter_map(|it| Some((route, it, number_in(&stanza)?))),
            );
        }
        deliveries
    }

    /// Ends the batch, and compares the deliveries. A follower's are decided now.
    fn flush(&mut self) {
        let (deliveries, model) = (self.perform(), &self.model);
        self.delivered.extend(deliveries);
        for (number, message) in model.messages.iter().enumerate().skip(self.unsent) {
            for (index, user) in model.users.iter().enumerate() {
                let is_typing = *message == Message::Typing;
                if user.kept.contains(&number) || (is_typing && user.subscription.is_some()) {
                    self.expected.insert((Route::Wrapper, index, number));
                }
                if model.wakes_phone(index, number) && !is_typing {
                    self.expected.insert((Route::Push, index, number));
                }
            }
        }
        self.unsent = model.messages.len();
        let differences: Vec<_> = self
            .delivered
            .symmetric_difference(&self.expected)
            .collect();
        assert!(
            differences.is_empty(),
            "{differences:?} of {:?}",
            self.expected
        );
    }

    /// Checks the routes on which a user asks for messages.
    fn check_reads(&mut self, user: usize) {
        let query = stanzas::set(
            client(user).as_str(),
            &format!("<query xmlns='{}'/>", names::ARCHIVE),
        );
        let step = self.home.handle(query, None, self.now);
        let view = match self.home.perform(step, self.now).0.pop() {
            Some(RoomActionAfterWrite::Archive(_, view)) => Some(view.until.is_some()),
            _ => None,
        };
        let (model, account, log) = (&self.model, client(user).bare(), &*self.store.log);
        assert_eq!(
            self.home.room.affiliation_of(&account),
            model.affiliation(user)
        );
        assert_eq!(
            view,
            model
                .reads_archive(user)
                .then(|| model.has(Setting::Archive))
        );
        assert_eq!(
            ready(log.count(&room(), ArchiveFilter::default(), 999)),
            model.archived.len()
        );

        self.check_subscriptions(user);
    }

    /// Checks the messages that wait for a user, and those in the user's own archive.
    fn check_subscriptions(&self, user: usize) {
        let (model, account, log) = (&self.model, client(user).bare(), &*self.store.log);
        let (domains, kept) = (vec![SERVICE.to_owned()], &model.users[user].kept);
        let subscriptions = ready(Subscription::find(&*self.store.store, &domains, &account));
        let unread = UnreadQuery {
            domains,
            limit: 999,
            bytes: 1 << 20,
            ..UnreadQuery::default()
        };
        let page = ready(unread.run(&entities(&self.store), &account));
        let waiting = page
            .messages
            .rows
            .iter()
            .filter_map(|(it, row)| page.subscriptions[*it].message(row));
        let waiting: Vec<_> = waiting.filter_map(|it| number_in(&it)).collect();
        assert!(
            waiting.iter().eq(kept),
            "u{user} has {waiting:?} waiting, not {kept:?}"
        );

        let reader = ArchiveReader {
            log,
            parties: ArchiveOwnerAndRequester {
                archive: &account,
                requester: account.as_jid(),
            },
            subscribed: Some(SubscribedArchives {
                log,
                account: &account,
                subscriptions: &subscriptions,
                is_blocked: &|_| false,
            }),
            limits: ArchiveQueryLimits {
                default_page: 99,
                ..ArchiveQueryLimits::default()
            },
            edit: |it, _| it,
        };
        let everything = MamQuery::parse(&Element::new("query", names::ARCHIVE)).unwrap();
        let own: Vec<_> = ready(reader.answer(everything))
            .filter_map(|it| number_in(&it))
            .collect();
        let archived = kept
            .intersection(&model.archived)
            .filter(|_| model.has(Setting::Archive));
        assert!(
            own.iter().eq(archived),
            "the archive of u{user} has {own:?}"
        );
    }
}

proptest! {
    #[test]
    fn each_route_gives_a_message_to_exactly_those_whom_the_model_names(
        actions in prop::collection::vec((action(), any::<bool>()), 1..60),
    ) {
        let mut run = Run::new();
        for (action, ends_batch) in actions.into_iter().chain([(Action::Say(Message::Text), true)]) {
            run.play(action);
            if ends_batch {
                run.flush();
                (0..USERS).for_each(|user| run.check_reads(user));
            }
        }
    }
}

#[test]
fn turning_the_archive_off_schedules_no_erasure_and_loading_cancels_that_of_an_earlier_release() {
    let scheduled = |run: &Run| {
        let (domains, term) = ([SERVICE.to_owned()], vec![expiring_term()]);
        let found = run
            .store
            .store
            .find_in_domains(&domains, RoomConfigRecord::KIND, term);
        ready(found).len()
    };
    let mut run = Run::new();
    run.play(Action::Say(Message::Text));
    run.play(Action::Configure(Setting::Archive, false));
    run.flush();
    assert_eq!(scheduled(&run), 0);

    let stored = ready(
        run.store
            .store
            .read_data(&room(), RoomConfigRecord::KIND, None),
    );
    let mut config = RoomConfigRecord::from_record(&stored[0].value).unwrap();
    config.archive_off_since = NOW;
    let mut old = RoomInputOutcome::default();
    old.put_with(RoomConfigRecord::KIND, "", &config, vec![expiring_term()]);
    ready(run.handle.update(old.records, u64::MAX));
    assert_eq!(scheduled(&run), 1);
    run.restart();
    assert_eq!(scheduled(&run), 0);
    assert!(!open(&run.store).1.access.has_archive());
    assert_eq!(
        ready(run.store.log.count(&room(), ArchiveFilter::default(), 9)),
        1
    );
}
