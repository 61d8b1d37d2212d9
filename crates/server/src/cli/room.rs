//! `rookery room`: rooms.

use clap::{Subcommand, ValueEnum};
use rookery_admin::rooms::{MOST_ROOMS, Room};
use rookery_admin::{Request, Response};

use super::door::Door;
use super::exit::Failure;
use super::output;
use super::user::{ask, unexpected};
use crate::config::Config;

#[derive(Debug, Subcommand)]
pub(super) enum RoomCommand {
    /// List rooms, one a line
    List,
    /// Show a room, and who is in it
    Show {
        /// The room
        jid: String,
    },
    /// Make a room that stays when it is empty
    Create {
        /// The room
        jid: String,
        /// The account that owns it
        #[arg(long, value_name = "JID")]
        owner: String,
        /// Its name for people
        #[arg(long)]
        name: Option<String>,
    },
    /// Remove everybody from a room, and the room with all that was said there
    Destroy {
        /// The room
        jid: String,
        /// Why; its occupants are told
        #[arg(long)]
        reason: Option<String>,
    },
    /// List who belongs to a room or is banned, or change that for one account
    Affiliations {
        /// The room
        jid: String,
        /// The account
        #[arg(requires = "affiliation")]
        user: Option<String>,
        /// What it is from now on
        #[arg(value_enum)]
        affiliation: Option<Affiliation>,
    },
    /// Erase all that an account has said in a room
    Erase {
        /// The room
        jid: String,
        /// The account
        user: String,
    },
}

/// The affiliations, as the command line has them.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Affiliation {
    /// May do everything
    Owner,
    /// May ban, and add members
    Admin,
    /// May enter where only members may
    Member,
    /// None
    None,
    /// Banned
    Outcast,
}

pub(super) fn execute(command: RoomCommand, config: &Config) -> Result<(), Failure> {
    match command {
        RoomCommand::List => list(config),
        RoomCommand::Show { jid } => {
            let room = find(config, jid)?;
            output::print_table(&room, shown)
        }
        RoomCommand::Create { jid, owner, name } => {
            let done = format!("{jid} is made\n");
            ask(config, Request::CreateRoom { jid, owner, name }, &done)
        }
        RoomCommand::Destroy { jid, reason } => {
            let done = format!("{jid} is removed\n");
            ask(config, Request::DestroyRoom { jid, reason }, &done)
        }
        RoomCommand::Affiliations {
            jid,
            user: Some(user),
            affiliation: Some(affiliation),
        } => {
            let affiliation = match affiliation {
                Affiliation::Owner => "owner",
                Affiliation::Admin => "admin",
                Affiliation::Member => "member",
                Affiliation::None => "none",
                Affiliation::Outcast => "outcast",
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
            match Door::open(config)?.ask(Request::EraseMessages { jid, user })? {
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

fn find(config: &Config, jid: String) -> Result<Room, Failure> {
    match Door::open(config)?.ask(Request::ShowRoom { jid })? {
        Response::Room(room) => Ok(room),
        other => Err(unexpected(other)),
    }
}

fn shown(room: &Room) -> String {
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

fn list(config: &Config) -> Result<(), Failure> {
    let mut door = Door::open(config)?;
    let mut after = None;
    loop {
        let rooms = match door.ask(Request::ListRooms { after })? {
            Response::Rooms { rooms } => rooms,
            other => return Err(unexpected(other)),
        };
        rooms.iter().try_for_each(|room| output::print(room))?;
        after = rooms.last().filter(|_| rooms.len() == MOST_ROOMS).cloned();
        if after.is_none() {
            return Ok(());
        }
    }
}
