//! `rookery room`: room administration.

use clap::{Subcommand, ValueEnum};
use rookery_admin::rooms::{MAX_ROOMS_PER_PAGE, Room};
use rookery_admin::{Request, Response};

use crate::exit::CliError;
use crate::output;
use crate::target::AdminRequestTarget;
use crate::user::{ask, unexpected};
use rookery_config::RookeryConfig;

#[derive(Debug, Subcommand)]
pub(crate) enum RoomCommand {
    /// List rooms, one per line
    List,
    /// Show a room and its occupants
    Show {
        /// The room's JID
        jid: String,
    },
    /// Create a persistent room
    Create {
        /// The room's JID
        jid: String,
        /// The account that owns the room
        #[arg(long, value_name = "JID")]
        owner: String,
        /// The room's display name
        #[arg(long)]
        name: Option<String>,
    },
    /// Remove all occupants, then the room and its archive
    Destroy {
        /// The room's JID
        jid: String,
        /// The reason, which is sent to the occupants
        #[arg(long)]
        reason: Option<String>,
    },
    /// List a room's affiliations and bans, or set one account's affiliation
    Affiliations {
        /// The room's JID
        jid: String,
        /// The JID of the account whose affiliation to set
        #[arg(requires = "affiliation")]
        user: Option<String>,
        /// The new affiliation
        #[arg(value_enum)]
        affiliation: Option<AffiliationArg>,
    },
    /// Erase all of an account's messages in a room
    Erase {
        /// The room's JID
        jid: String,
        /// The JID of the account whose messages to erase
        user: String,
    },
}

/// The affiliation argument.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum AffiliationArg {
    /// Has full control of the room
    Owner,
    /// May ban users and add members
    Admin,
    /// May enter a members-only room
    Member,
    /// Has no affiliation with the room
    None,
    /// Is banned from the room
    Outcast,
}

pub(crate) fn execute(command: RoomCommand, config: &RookeryConfig) -> Result<(), CliError> {
    match command {
        RoomCommand::List => list(config),
        RoomCommand::Show { jid } => {
            let room = find(config, jid)?;
            output::print_table(&room, format_room)
        }
        RoomCommand::Create { jid, owner, name } => {
            let done = format!("{jid} created\n");
            ask(config, Request::CreateRoom { jid, owner, name }, &done)
        }
        RoomCommand::Destroy { jid, reason } => {
            let done = format!("{jid} removed\n");
            ask(config, Request::DestroyRoom { jid, reason }, &done)
        }
        RoomCommand::Affiliations {
            jid,
            user: Some(user),
            affiliation: Some(affiliation),
        } => {
            let affiliation = match affiliation {
                AffiliationArg::Owner => "owner",
                AffiliationArg::Admin => "admin",
                AffiliationArg::Member => "member",
                AffiliationArg::None => "none",
                AffiliationArg::Outcast => "outcast",
            };
            let done = format!("{user}: {affiliation}\n");
            let affiliation = affiliation.to_owned();
            let request = Request::SetAffiliation {
                jid,
                user,
                affiliation,
            };
            ask(config, request, &done)
        }
        RoomCommand::Erase { jid, user } => {
            match AdminRequestTarget::open(config)?.request(Request::EraseMessages { jid, user })? {
                Response::Erased { messages } => {
                    output::print(&format!("{messages} messages are erased\n"))
                }
                other => Err(unexpected(other)),
            }
        }
        RoomCommand::Affiliations { jid, .. } => {
            let room = find(config, jid)?;
            let mut rows = room.affiliations.iter();
            rows.try_for_each(|it| output::print(&format!("{:<8} {}", it.affiliation, it.jid)))
        }
    }
}

fn find(config: &RookeryConfig, jid: String) -> Result<Room, CliError> {
    match AdminRequestTarget::open(config)?.request(Request::ShowRoom { jid })? {
        Response::Room(room) => Ok(room),
        other => Err(unexpected(other)),
    }
}

fn format_room(room: &Room) -> String {
    let Room {
        jid,
        name,
        description,
        settings,
        occupants,
        affiliations,
    } = room;
    let people = occupants
        .iter()
        .map(|it| format!("  {:<12} {} ({})\n", it.role, it.nick, it.jid));
    let people: String = people.collect();
    format!(
        "{jid}\nname         {name}\ndescription  {description}\nsettings     {}\naffiliations {}\noccupants    {}\n{people}",
        settings.join(", "),
        affiliations.len(),
        occupants.len(),
    )
}

fn list(config: &RookeryConfig) -> Result<(), CliError> {
    let mut target = AdminRequestTarget::open(config)?;
    let mut after = None;
    loop {
        let rooms = match target.request(Request::ListRooms { after })? {
            Response::Rooms { rooms } => rooms,
            other => return Err(unexpected(other)),
        };
        rooms.iter().try_for_each(|room| output::print(room))?;
        after = rooms
            .last()
            .filter(|_| rooms.len() == MAX_ROOMS_PER_PAGE)
            .cloned();
        if after.is_none() {
            return Ok(());
        }
    }
}
