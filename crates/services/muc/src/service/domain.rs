//! XEP-0045 §6.1 to §6.3: service discovery for the MUC service, including the list of public rooms.

use std::sync::Arc;

use futures_util::FutureExt;
use rookery_delivery::{RoutedPayload, RoutedStanzas, ServiceStanza};
use rookery_stanza::payload::mucsub;
use rookery_stanza::payload::result_set::{
    PageBounds, PagePosition, ResultSetReply, ResultSetRequest,
};
use rookery_stanza::{
    BareJid, Condition, IqType, Jid, PresenceType, Stanza, StanzaError, StanzaType, ns as names,
};
use rookery_storage::SearchTerm;
use rookery_storage::record::VersionedRecord;
use rookery_xml::Element;

use super::{RoomContext, RunningMucService, search};
use crate::ns;
use crate::room::record::{RoomConfigRecord, RoomDeliveryProgressRecord};

/// Maximum number of rooms listed.
const MAX_LISTED_ROOMS: usize = 10_000;
/// Maximum number of rooms per response.
const PAGE_SIZE: usize = 500;

/// A room's JID and its details.
type RoomListEntry<T> = (BareJid, T);

/// The disco features of the service.
const FEATURES: [&str; 10] = [
    names::DISCO_INFO,
    names::DISCO_ITEMS,
    ns::MUC,
    mucsub::NAMESPACE,
    ns::STABLE_ID,
    ns::VCARD,
    ns::OCCUPANT_ID,
    ns::CHANNEL_SEARCH,
    names::RESULT_SET,
    names::PING,
];

impl RunningMucService {
    /// Loads the occupied rooms that this node is now responsible for. Each room then removes the occupants whose
    /// sessions have ended, and tells the remaining occupants. Also loads the rooms that have yet to erase a deleted
    /// account.
    pub(super) fn wake_rooms(&self) {
        let (context, homes) = (Arc::clone(&self.context), Arc::clone(&self.homes));
        let wake = async move {
            let RoomContext { store, nodes, .. } = &*context;
            let domains = context.shared.domains.to_vec();
            let find = |kind| store.store.find_in_domains(&domains, kind, Vec::new());
            let found = futures_util::future::try_join(
                find(RoomDeliveryProgressRecord::KIND),
                find(rookery_storage::removal::REMOVED_CONTACT_KIND),
            );
            let found = match found.await {
                Ok((occupied, erasing)) => occupied.into_iter().chain(erasing),
                Err(error) => {
                    tracing::warn!(%error, "cannot read the list of occupied rooms; disconnected users remain occupants until their room receives a stanza");
                    return;
                }
            };
            let is_here = |room: &BareJid| nodes.as_ref().is_none_or(|it| it.home(room).is_none());
            let rooms = found.map(|(room, _)| room);
            for room in rooms.filter(is_here).filter(|room| !homes.contains(room)) {
                context.wake(&room);
            }
        };
        self.context.spawn("wake rooms", wake.boxed());
    }
}

impl RoomContext {
    /// Makes the node that is responsible for a room load it, by sending the room a presence probe.
    /// The room itself ignores the probe (XEP-0045 §17.2).
    pub(super) fn wake(&self, room: &BareJid) {
        let wake = Stanza::presence(PresenceType::Probe).with_to(room.to_jid());
        let domain = Jid::from_parts(None, room.domain(), None).ok();
        let routed = domain.map(|domain| RoutedStanzas {
            content: RoutedPayload::One(wake.with_from(domain), None),
            permit: None,
        });
        if let Some(passed) = self
            .inlet
            .submit_with_backpressure(routed.into_iter().collect())
        {
            self.spawn("wake a room", passed);
        }
    }

    /// Answers a stanza to the service itself.
    pub(super) fn answer_for_domain(self: &Arc<Self>, arrived: ServiceStanza) {
        let context = Arc::clone(self);
        let answer = async move {
            let ServiceStanza { stanza, permit, .. } = arrived;
            let reply = match answer(&context, &stanza).await {
                Ok(payload) => payload.map(|payload| stanza.result_reply(payload)),
                Err(error) => stanza.error_reply(&error),
            };
            let routed = reply.map(|reply| RoutedStanzas {
                content: RoutedPayload::One(reply, None),
                permit,
            });
            if let Some(passed) = context
                .inlet
                .submit_with_backpressure(routed.into_iter().collect())
            {
                passed.await;
            }
            context.inlet.written(stanza.kind);
        };
        self.spawn("answer of rooms", answer.boxed());
    }
}

/// Handles a stanza to the MUC domain. Returns `None` if it gets no response, and `Some(None)` for an empty IQ result.
async fn answer(
    context: &RoomContext,
    stanza: &Stanza,
) -> Result<Option<Option<Element>>, StanzaError> {
    let refused = |condition| Err(StanzaError::new(condition));
    let StanzaType::Iq(kind) = stanza.kind else {
        return match stanza.kind {
            StanzaType::Message(_) => refused(Condition::ServiceUnavailable),
            _ => Ok(None),
        };
    };
    if !kind.is_request() {
        return Ok(None);
    }
    let payload = match stanza.names() {
        [name] => stanza.child(name.name(), name.namespace()).ok().flatten(),
        _ => None,
    };
    let Some(payload) = payload else {
        return refused(Condition::BadRequest);
    };
    let has_node = payload
        .attribute("node")
        .is_some_and(|node| !node.is_empty());
    let domain = stanza.to.as_ref().map(Jid::domain).unwrap_or_default();
    match (payload.name(), payload.namespace()) {
        ("search", ns::CHANNEL_SEARCH | ns::LEGACY_CHANNEL_SEARCH) => {
            Ok(Some(Some(search::answer(context, domain, &payload).await?)))
        }
        (_, mucsub::NAMESPACE) if kind == IqType::Set => refused(Condition::NotAllowed),
        ("subscriptions", mucsub::NAMESPACE) => {
            let user = stanza.from.as_ref().ok_or(Condition::BadRequest)?.bare();
            let list = context.subscriptions(domain, &user).await;
            Ok(Some(Some(list.map_err(|_| Condition::ResourceConstraint)?)))
        }
        _ if kind == IqType::Set => refused(Condition::ServiceUnavailable),
        ("ping", names::PING) => Ok(Some(None)),
        ("query", names::DISCO_INFO | names::DISCO_ITEMS) if has_node => {
            refused(Condition::ItemNotFound)
        }
        ("query", names::DISCO_INFO) => Ok(Some(Some(info()))),
        ("query", names::DISCO_ITEMS) => items(context, domain, &payload)
            .await
            .map(|it| Some(Some(it))),
        _ => refused(Condition::ServiceUnavailable),
    }
}

fn info() -> Element {
    let identity = Element::new("identity", names::DISCO_INFO)
        .with_attribute("category", "conference")
        .with_attribute("type", "text")
        .with_attribute("name", "Rooms");
    let query = Element::new("query", names::DISCO_INFO).with_child(identity);
    FEATURES.into_iter().fold(query, |query, var| {
        query.with_child(Element::new("feature", names::DISCO_INFO).with_attribute("var", var))
    })
}

/// Lists the public rooms sorted by name, in pages (XEP-0059) if there are many.
async fn items(
    context: &RoomContext,
    domain: &str,
    query: &Element,
) -> Result<Element, StanzaError> {
    let request = ResultSetRequest::of(query);
    let request = request.map_err(|_| StanzaError::new(Condition::BadRequest))?;
    let rooms = public_rooms(context, domain).await?;
    let (page, set) = page(&rooms, &request, PAGE_SIZE)?;
    let answer = Element::new("query", names::DISCO_ITEMS);
    let answer = page.iter().fold(answer, |answer, (room, record)| {
        let item = Element::new("item", names::DISCO_ITEMS).with_attribute("jid", room.to_string());
        let name = Some(record.name.as_str()).filter(|name| !name.is_empty());
        let name = name.or(room.local()).unwrap_or_default();
        answer.with_child(item.with_attribute("name", name.to_owned()))
    });
    let is_whole = page.len() == rooms.len() && query.child("set", names::RESULT_SET).is_none();
    Ok(if is_whole {
        answer
    } else {
        answer.with_child(set.to_element())
    })
}

/// Reads the public rooms of a domain, sorted by localpart.
pub(super) async fn public_rooms(
    context: &RoomContext,
    domain: &str,
) -> Result<Vec<(BareJid, RoomConfigRecord)>, StanzaError> {
    let public = SearchTerm {
        field: RoomConfigRecord::PUBLIC,
        text: String::new(),
    };
    let found = context
        .store
        .store
        .find_data(
            domain,
            RoomConfigRecord::KIND,
            vec![public],
            MAX_LISTED_ROOMS,
        )
        .await;
    let found = found.map_err(|_| StanzaError::new(Condition::ResourceConstraint))?;
    let rooms = found.into_iter().filter_map(|(room, datum)| {
        Some((room, RoomConfigRecord::from_record(&datum.value).ok()?))
    });
    Ok(rooms.collect())
}

/// Selects the page of a room list that a result set request (XEP-0059) asks for.
pub(super) fn page<'a, T>(
    rooms: &'a [RoomListEntry<T>],
    request: &ResultSetRequest,
    limit: usize,
) -> Result<(&'a [RoomListEntry<T>], ResultSetReply), StanzaError> {
    let most = request.max.map_or(limit, |max| {
        usize::try_from(max).unwrap_or(limit).min(limit)
    });
    let at = |id: &str| {
        let found = rooms.iter().position(|(room, _)| room.as_str() == id);
        found.ok_or_else(|| StanzaError::new(Condition::ItemNotFound))
    };
    let start = match &request.position {
        PagePosition::First => 0,
        PagePosition::After(id) => at(id)? + 1,
        PagePosition::Before(id) => at(id)?.saturating_sub(most),
        PagePosition::Last => rooms.len().saturating_sub(most),
        PagePosition::Index(index) => usize::try_from(*index).unwrap_or(usize::MAX),
    };
    let end = match &request.position {
        PagePosition::Before(id) => at(id)?,
        _ => start.saturating_add(most),
    };
    let start = start.min(rooms.len());
    let page = rooms.get(start..end.min(rooms.len())).unwrap_or_default();
    let ends = page
        .first()
        .zip(page.last())
        .map(|((first, _), (last, _))| PageBounds {
            first: first.as_str().into(),
            index: Some(start as u64),
            last: last.as_str().into(),
        });
    let count = Some(rooms.len() as u64);
    Ok((
        page,
        ResultSetReply {
            bounds: ends,
            count,
        },
    ))
}
