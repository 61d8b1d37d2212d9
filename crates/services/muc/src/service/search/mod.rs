//! XEP-0433: Extended Channel Search, among the public rooms of one domain.
//!
//! Each search reads the public rooms from the store, so a room is left out as soon as it is hidden.

mod form;

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::payload::result_set::{PagePosition, ResultSetRequest};
use rookery_stanza::{BareJid, Condition, StanzaError, ns as names};
use rookery_storage::StoreError;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::records::to_stanza_error;
use rookery_xml::Element;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use self::form::ChannelQuery;
use super::RoomContext;
use super::domain::{page, public_rooms};
use crate::ns::{CHANNEL_SEARCH, LEGACY_CHANNEL_SEARCH};
use crate::room::RoomSettings;
use crate::room::record::OccupantRecord;

const PAGE_SIZE: u32 = 50;
const MAX_CONCURRENT_SEARCHES: usize = 8;
const CONCURRENT_READS: usize = 8;
/// How old a number of occupants may be (§6.2, note 2).
const COUNT_LIFETIME: Duration = Duration::from_secs(30);
/// The cache of occupant counts is emptied at this size.
const MAX_CACHED_COUNTS: usize = 50_000;

type Channel = (BareJid, RoomSettings);

/// The state that a node's searches share.
pub(super) struct SearchState {
    running: Semaphore,
    counts: Mutex<HashMap<BareJid, CachedCount>>,
}

#[derive(Clone, Copy)]
struct CachedCount {
    occupants: usize,
    expires: Instant,
}

impl Default for SearchState {
    fn default() -> Self {
        Self {
            running: Semaphore::new(MAX_CONCURRENT_SEARCHES),
            counts: Mutex::default(),
        }
    }
}

/// Answers a request for the form (§4.2.1), or a search (§4.2.2).
pub(super) async fn answer(
    context: &RoomContext,
    domain: &str,
    search: &Element,
) -> Result<Element, StanzaError> {
    let namespace = if search.namespace() == CHANNEL_SEARCH {
        CHANNEL_SEARCH
    } else {
        LEGACY_CHANNEL_SEARCH
    };
    // The first form counts: the XMPP Interop Testing suite sends it twice.
    let Some(submitted) = search.child("x", names::DATA_FORMS) else {
        return Ok(Element::new("search", namespace).with_child(form::template().to_element()));
    };
    let query = ChannelQuery::parse(&DataForm::parse(submitted).ok_or(Condition::BadRequest)?)?;
    let mut request = ResultSetRequest::of(search).map_err(|_| Condition::BadRequest)?;
    let _permit = context
        .search
        .running
        .try_acquire()
        .map_err(|_| form::rate_limit())?;
    let channels = find(context, domain, &query).await?;
    if let (PagePosition::After(last), false) = (&request.position, query.sorts_by_users) {
        // §6.1: paging by address has no omissions, even if the last room of the former page is gone.
        let index = channels.partition_point(|(room, _)| room.as_str() <= &**last);
        request.position =
            PagePosition::Index(index.try_into().map_err(|_| Condition::BadRequest)?);
    }
    let (channels, set) = page(&channels, &request, PAGE_SIZE as usize)?;
    let counts = occupant_counts(context, channels).await?;
    let items = channels
        .iter()
        .zip(counts)
        .map(|(channel, count)| item(channel, count, namespace));
    let max = request.max.unwrap_or(PAGE_SIZE).min(PAGE_SIZE);
    let max = Element::new("max", names::RESULT_SET).with_text(max.to_string());
    let result = items.fold(Element::new("result", namespace), Element::with_child);
    Ok(result.with_child(set.to_element().with_child(max)))
}

/// Finds and sorts all rooms that match.
async fn find(
    context: &RoomContext,
    domain: &str,
    query: &ChannelQuery,
) -> Result<Vec<Channel>, StanzaError> {
    let rooms = public_rooms(context, domain).await?.into_iter();
    let mut channels: Vec<_> = rooms
        .filter(|(_, record)| !record.is_locked)
        .map(|(room, record)| (room, record.into_settings()))
        .filter(|(room, settings)| settings.access.is_public && query.matches(room, settings))
        .collect();
    channels.sort_by(|one, other| one.0.as_str().cmp(other.0.as_str()));
    if !query.sorts_by_users {
        return Ok(channels);
    }
    let counts = occupant_counts(context, &channels).await?;
    let mut counted: Vec<_> = counts.into_iter().zip(channels).collect();
    counted.sort_by_key(|(count, _)| Reverse(*count));
    Ok(counted.into_iter().map(|(_, channel)| channel).collect())
}

async fn occupant_counts(
    context: &RoomContext,
    channels: &[Channel],
) -> Result<Vec<usize>, StanzaError> {
    let reads: Vec<_> = channels
        .iter()
        .map(|(room, _)| occupant_count(context, room))
        .collect();
    let counts = stream::iter(reads)
        .buffered(CONCURRENT_READS)
        .try_collect()
        .await;
    counts.map_err(|error| to_stanza_error(&error))
}

async fn occupant_count(context: &RoomContext, room: &BareJid) -> Result<usize, StoreError> {
    let (cache, now) = (&context.search.counts, context.shared.clock.now());
    if let Some(cached) = cache.lock().get(room).filter(|it| now < it.expires) {
        return Ok(cached.occupants);
    }
    let clients = context
        .store
        .store
        .read_data(room, OccupantRecord::KIND, None)
        .await?;
    let nicks = clients
        .iter()
        .filter_map(|it| Some(OccupantRecord::from_record(&it.value).ok()?.nick));
    let (occupants, expires) = (nicks.collect::<BTreeSet<_>>().len(), now + COUNT_LIFETIME);
    let mut cache = cache.lock();
    if cache.len() >= MAX_CACHED_COUNTS {
        cache.clear();
    }
    cache.insert(room.clone(), CachedCount { occupants, expires });
    Ok(occupants)
}

/// Builds a result item (§6.2). It has only what the room's disco#info shows to everyone.
fn item((room, settings): &Channel, occupants: usize, namespace: &'static str) -> Element {
    let (about, access) = (&settings.about, &settings.access);
    let name = Some(about.name.as_str())
        .filter(|it| !it.is_empty())
        .or(room.local());
    let is_open = !access.is_members_only && access.password.is_none();
    let anonymity = match (namespace, settings.visibility.shows_jids) {
        (CHANNEL_SEARCH, true) => "{urn:xmpp:channel-search:0:anonymity}none",
        (CHANNEL_SEARCH, false) => "muc_semianonymous",
        (_, true) => "none",
        (_, false) => "semi",
    };
    let children = [
        ("name", name.unwrap_or_default()),
        ("description", &about.description),
        ("language", &about.language),
        ("nusers", &occupants.to_string()),
        ("service-type", form::MUC_TYPE),
        ("is-open", if is_open { "true" } else { "" }),
        ("anonymity-mode", anonymity),
    ];
    let item = Element::new("item", namespace).with_attribute("address", room.to_string());
    children
        .into_iter()
        .filter(|(_, text)| !text.is_empty())
        .map(|(name, text)| Element::new(name, namespace).with_text(text))
        .fold(item, Element::with_child)
}
