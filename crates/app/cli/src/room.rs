//! `rookery room`: room administration.

use clap::{Subcommand, ValueEnum};
use rookery_admin::operations::{CreateRoom, SetAffiliation, ShowRoom};
use rookery_admin::rooms::{Affiliation, Room};

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::target::AdminRequestTarget;
use rookery_config::RookeryConfig;

#[derive(Debug, Subcommand)]
pub(crate) enum RoomCommand {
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
        owner: Option<String>,
        /// The room's display name
        #[arg(long)]
        name: Option<String>,
        /// An option as for `room configure`; may be repeated
        #[arg(long, value_name = "OPTION=VALUE")]
        options: Vec<String>,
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

pub(crate) fn execute(
    command: RoomCommand,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut target = AdminRequestTarget::open(config)?;
    match command {
        RoomCommand::Show { jid } => format.print(&target.call(&ShowRoom { jid })?, format_room),
        RoomCommand::Create {
            jid,
            owner,
            name,
            options,
        } => target.print(
            &CreateRoom {
                jid,
                owner,
                name,
                options,
                public_by_default: false,
            },
            format,
        ),
        RoomCommand::Affiliations {
            jid,
            user: Some(user),
            affiliation: Some(affiliation),
        } => {
            let name = affiliation
                .to_possible_value()
                .map(|it| it.get_name().to_owned());
            target.print(
                &SetAffiliation {
                    jid,
                    user,
                    affiliation: name.unwrap_or_default(),
                },
                format,
            )
        }
        RoomCommand::Affiliations { jid, .. } => {
            let line = |it: &Affiliation| format!("{:<8} {}\n", it.affiliation, it.jid);
            format.print(&target.call(&ShowRoom { jid })?.affiliations, |all| {
                all.iter().map(line).collect()
            })
        }
    }
}

fn format_room(room: &Room) -> String {
    let Room {
        jid,
        name,
        description,
        subject,
        settings,
        occupants,
        affiliations,
    } = room;
    let people = occupants
        .iter()
        .map(|it| format!("  {:<12} {} ({})\n", it.role, it.nick, it.jid));
    let people: String = people.collect();
    format!(
        "{jid}\nname         {name}\ndescription  {description}\nsubject      {subject}\nsettings     {}\naffiliations {}\noccupants    {}\n{people}",
        settings.join(", "),
        affiliations.len(),
        occupants.len(),
    )
}
