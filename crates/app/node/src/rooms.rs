//! Sets up the room service and its administration.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use rookery_admin::rooms::{
    Affiliation, Follower, Lockdown, MAX_ROOMS_PER_PAGE, NODE_PREFIX, Occupant, Room, UserRoom,
    UserRoomFinder,
};
use rookery_admin::{AdminError, ErrorCode};
use rookery_lifecycle::{Clock, DomainSet};
use rookery_muc::room::RoomOverview;
use rookery_muc::{MucDependencies, MucService, RoomAdminError, RoomFollower};
use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::{BareJid, Condition, Stanza};
use rookery_storage::StoreAndMessageLog;
use rookery_telemetry::MetricRegistry;
use rookery_webhooks::{OccupantFinder, RoomOccupants};

use crate::hosts::ServedHosts;
use rookery_config::RookeryConfig;

/// Creates the multi-user chat service. It handles no stanzas until a later start-up step opens it.
pub(crate) fn prepare(
    config: &RookeryConfig,
    hosts: &ServedHosts,
    clock: &Clock,
    registry: &MetricRegistry,
) -> MucService {
    let service = MucService::new(MucDependencies {
        config: config.muc.clone(),
        domains: hosts.rooms.clone(),
        hosts: hosts.names.clone(),
        host_table: hosts.table.clone(),
        suspended: hosts.closed_with_subdomains.clone(),
        creator_components: crate::components::domains_with(config, |it| it.create_rooms),
        searchable: hosts.searchable.clone(),
        clock: clock.clone(),
        registry: registry.clone(),
    });
    service.set_administrators(config.admin.parse_accounts().unwrap_or_default());
    service
}

/// Administration of rooms.
#[derive(Debug)]
pub(crate) struct RoomAdmin(pub(crate) MucService);

/// Finds an account's rooms in the store, which needs no running server.
#[derive(Debug)]
pub(crate) struct StoredRooms {
    pub(crate) data: StoreAndMessageLog,
    pub(crate) domains: DomainSet,
}

#[async_trait]
impl UserRoomFinder for StoredRooms {
    async fn rooms_of(&self, account: &BareJid) -> Result<Vec<UserRoom>, AdminError> {
        let mut domains = self.domains.to_vec();
        // The account's host may have been removed.
        let own = format!("conference.{}", account.domain());
        domains.extend(Some(own).filter(|it| !self.domains.contains(it)));
        let rooms = rookery_muc::rooms_of(&*self.data.store, &domains, account).await?;
        let rooms = rooms.into_iter().map(|(room, it)| {
            let follower = it.follower.map(to_follower);
            let (follows_as, events, devices) = follower
                .map(|it| (Some(it.nick), it.events, it.devices))
                .unwrap_or_default();
            UserRoom {
                jid: room.to_string(),
                affiliation: it.affiliation.as_str().to_owned(),
                nick: it.nick,
                joined: it.is_joined,
                has_messages: it.has_messages,
                follows_as,
                events,
                devices,
            }
        });
        Ok(rooms.collect())
    }

    async fn has_archive(&self, room: &BareJid) -> Result<bool, AdminError> {
        Ok(rookery_muc::has_archive(&*self.data.store, room).await?)
    }

    async fn pending_messages(&self, account: &BareJid) -> Result<u64, AdminError> {
        Ok(rookery_muc::pending_room_messages(&self.data, account).await?)
    }
}

fn to_follower(follower: RoomFollower) -> Follower {
    let short = |node: &String| node.trim_start_matches(NODE_PREFIX).to_owned();
    Follower {
        jid: follower.account.to_string(),
        nick: follower.nick,
        events: follower.nodes.map(|it| it.iter().map(short).collect()),
        devices: follower.devices,
    }
}

impl OccupantFinder for RoomAdmin {
    fn occupants<'a>(&'a self, room: &'a BareJid) -> BoxFuture<'a, Option<RoomOccupants>> {
        Box::pin(async { self.0.occupants(room).await.ok() })
    }
}

fn address(field: &str, text: &str) -> Result<BareJid, AdminError> {
    BareJid::parse(text).map_err(|error| AdminError::invalid_value(field, error))
}

fn to_options_error(error: RoomAdminError) -> AdminError {
    match error {
        RoomAdminError::Refused(_) => AdminError::invalid_value("options", error),
        other => to_room_error(other),
    }
}

fn to_room_error(error: RoomAdminError) -> AdminError {
    let text = error.to_string();
    match error {
        RoomAdminError::NoRoom(_) => ErrorCode::RoomNotFound.refuse(text),
        RoomAdminError::Exists(_) => ErrorCode::RoomExists.refuse(text),
        RoomAdminError::NoDomain(_) => ErrorCode::HostNotFound.refuse(text),
        RoomAdminError::QuotaReached(_) => ErrorCode::LimitReached.refuse(text),
        RoomAdminError::LastOwner(_) => AdminError::refused(text),
        RoomAdminError::Refused(error) if error.condition == Condition::ItemNotFound => {
            ErrorCode::NotFound.refuse(text)
        }
        RoomAdminError::Refused(_) => ErrorCode::StanzaError.refuse(text),
        RoomAdminError::Closed | RoomAdminError::Store(_) | RoomAdminError::TimedOut => {
            AdminError::failed(text)
        }
    }
}

#[async_trait]
impl rookery_admin::RoomControl for RoomAdmin {
    async fn list(
        &self,
        host: Option<&str>,
        after: Option<&str>,
    ) -> Result<Vec<String>, AdminError> {
        let after = after.map(|it| address("after", it)).transpose()?;
        let rooms = self.0.list(host, after.as_ref(), MAX_ROOMS_PER_PAGE).await;
        let rooms = rooms.map_err(to_room_error)?;
        Ok(rooms.iter().map(BareJid::to_string).collect())
    }

    async fn show(&self, room: &str) -> Result<Room, AdminError> {
        let read = self
            .0
            .read(&address("jid", room)?)
            .await
            .map_err(to_room_error)?;
        let RoomOverview {
            name,
            description,
            subject,
            settings,
            occupants,
            affiliations,
            ..
        } = read.overview();
        let occupants = occupants.into_iter().map(|(nick, jid, role)| Occupant {
            nick,
            jid: jid.to_string(),
            role: role.as_str().to_owned(),
        });
        let affiliations = affiliations.into_iter().map(|(jid, it)| Affiliation {
            jid: jid.to_string(),
            affiliation: it.as_str().to_owned(),
        });
        Ok(Room {
            jid: read.jid().to_string(),
            name,
            description,
            subject,
            settings: settings.into_iter().map(str::to_owned).collect(),
            occupants: occupants.collect(),
            affiliations: affiliations.collect(),
        })
    }

    fn default_configuration(&self, room: &str) -> Result<DataForm, AdminError> {
        self.0
            .default_configuration(&address("jid", room)?)
            .map_err(to_room_error)
    }

    async fn followers(&self, room: &BareJid) -> Result<Vec<Follower>, AdminError> {
        let room = self.0.read(room).await.map_err(to_room_error)?;
        Ok(room
            .overview()
            .followers
            .into_iter()
            .map(to_follower)
            .collect())
    }

    async fn subscribe(
        &self,
        room: &BareJid,
        nicks: &BTreeMap<BareJid, String>,
        nodes: &[String],
        admit: bool,
    ) -> Result<(), AdminError> {
        self.0
            .subscribe(room, nicks, nodes, admit)
            .await
            .map_err(|error| match error {
                RoomAdminError::Refused(error)
                    if error.condition == Condition::ResourceConstraint =>
                {
                    ErrorCode::LimitReached
                        .refuse("the room has reached its limit of subscribers or members")
                }
                RoomAdminError::Refused(error) => (*error).into(),
                other => to_room_error(other),
            })
    }

    async fn unsubscribe(&self, room: &BareJid, account: &BareJid) -> Result<(), AdminError> {
        self.0
            .unsubscribe(room, account)
            .await
            .map_err(to_room_error)
    }

    async fn create(
        &self,
        room: &str,
        owner: Option<&str>,
        name: Option<String>,
        form: Option<DataForm>,
        public_by_default: bool,
    ) -> Result<(), AdminError> {
        let room = address("jid", room)?;
        let owner = owner.map(|it| address("owner", it)).transpose()?;
        if room.local().is_none() {
            return Err(AdminError::invalid_value(
                "jid",
                "needs the room's name before an @",
            ));
        }
        self.0
            .create(
                &room,
                owner.as_ref(),
                name,
                form.as_ref(),
                public_by_default,
            )
            .await
            .map_err(to_options_error)
    }

    async fn destroy(&self, room: &str, reason: Option<String>) -> Result<(), AdminError> {
        let room = address("jid", room)?;
        self.0.destroy(&room, reason).await.map_err(to_room_error)
    }

    async fn affiliate(&self, room: &str, user: &str, affiliation: &str) -> Result<(), AdminError> {
        let (room, user) = (address("jid", room)?, address("user", user)?);
        let named = rookery_muc::Affiliation::from_name(affiliation);
        let unknown = || {
            AdminError::invalid_value(
                "affiliation",
                "must be owner, admin, member, outcast or none",
            )
        };
        let affiliation = named.ok_or_else(unknown)?;
        self.0
            .affiliate(&room, &user, affiliation)
            .await
            .map_err(to_room_error)
    }

    async fn erase(&self, room: &str, user: &str) -> Result<usize, AdminError> {
        let (room, user) = (address("jid", room)?, address("user", user)?);
        self.0.erase(&room, &user).await.map_err(to_room_error)
    }

    async fn clear(&self, room: &BareJid) -> Result<(), AdminError> {
        self.0.clear(room).await.map_err(to_room_error)
    }

    async fn lock_down(
        &self,
        room: &BareJid,
        erase: Option<Duration>,
    ) -> Result<Lockdown, AdminError> {
        let done = self.0.lock_down(room, erase).await.map_err(to_room_error)?;
        Ok(Lockdown {
            users: done.removed.len(),
            members: done.members,
            messages: done.messages,
            removed: done.removed.iter().map(BareJid::to_string).collect(),
        })
    }

    async fn kick(
        &self,
        room: &BareJid,
        nick: &str,
        reason: Option<String>,
    ) -> Result<(), AdminError> {
        self.0.kick(room, nick, reason).await.map_err(to_room_error)
    }

    async fn post(&self, room: &BareJid, message: Stanza) -> Result<(), AdminError> {
        self.0.post(room, message).await.map_err(to_room_error)
    }

    async fn mark_post(
        &self,
        room: &BareJid,
        message: Stanza,
        author: &BareJid,
        nick: Option<String>,
    ) -> Result<Stanza, AdminError> {
        self.0
            .mark_post(room, message, author, nick)
            .await
            .map_err(to_room_error)
    }

    fn serves(&self, domain: &str) -> bool {
        self.0.serves(domain)
    }

    async fn configuration(&self, room: &BareJid) -> Result<DataForm, AdminError> {
        self.0.configuration(room).await.map_err(to_room_error)
    }

    async fn configure(&self, room: &BareJid, form: DataForm) -> Result<(), AdminError> {
        self.0
            .configure_room(room, &form)
            .await
            .map_err(to_options_error)
    }
}
