//! The scenarios, one file each.

mod away;
mod chat;
mod churn;
mod idle;
mod login;
mod presence;
mod rooms;
mod rosters;
mod travel;

use crate::error::BenchError;
use crate::harness::Harness;
use crate::options::{Command, Scenario};
use crate::report::Report;

/// Runs a scenario to its end.
pub(crate) async fn run(command: &Command) -> Result<Report, BenchError> {
    command.options.check(&command.scenario)?;
    let harness = Harness::new(command.options.clone())?;
    let work = async {
        match command.scenario {
            Scenario::Accounts => Err(BenchError::Options("bug: `accounts` is not a benchmark")),
            Scenario::Rosters => Box::pin(rosters::run(&harness, command)).await,
            Scenario::Login => Box::pin(login::run(&harness, command)).await,
            Scenario::Idle { warm_up_logins } => {
                Box::pin(idle::run(&harness, command, warm_up_logins)).await
            }
            Scenario::Away { waiting } => Box::pin(away::run(&harness, command, waiting)).await,
            Scenario::Chat { .. } => Box::pin(chat::run(&harness, command)).await,
            Scenario::Presence => Box::pin(presence::run(&harness, command)).await,
            Scenario::Rooms {
                size,
                ref service,
                unannounced,
            } => {
                let rooms = rooms::RoomOptions {
                    size,
                    service,
                    unannounced,
                };
                Box::pin(rooms::run(&harness, command, rooms)).await
            }
            Scenario::Travel {
                ref elsewhere,
                rate,
            } => Box::pin(travel::run(&harness, command, elsewhere, rate)).await,
            Scenario::Churn => Box::pin(churn::run(&harness, command)).await,
        }
    };
    harness.progress.show(command.scenario.name(), work).await
}
