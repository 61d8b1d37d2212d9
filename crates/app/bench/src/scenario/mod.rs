//! The scenarios, one file each.

mod away;
mod chat;
mod churn;
mod idle;
mod login;
mod phones;
mod presence;
mod rooms;
mod rosters;
mod travel;

use std::time::Duration;

use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::muc::BenchRooms;
use crate::options::{BenchCommand, BenchScenario};
use crate::pacing::Pacing;
use crate::report::BenchReport;

const ROSTER_QUERY: &str = "<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>";

/// Runs a scenario to its end.
pub(crate) async fn run(command: &BenchCommand) -> Result<BenchReport, BenchError> {
    command.options.check(&command.scenario)?;
    let harness = BenchHarness::new(command.options.clone())?;
    let work = async {
        match command.scenario {
            BenchScenario::Accounts => {
                Err(BenchError::Options("bug: `accounts` is not a benchmark"))
            }
            BenchScenario::Rosters => Box::pin(rosters::run(&harness, command)).await,
            BenchScenario::Login => Box::pin(login::run(&harness, command)).await,
            BenchScenario::Idle { warm_up_logins } => {
                Box::pin(idle::run(&harness, command, warm_up_logins)).await
            }
            BenchScenario::Away { waiting } => {
                Box::pin(away::run(&harness, command, waiting)).await
            }
            BenchScenario::Chat { .. } => Box::pin(chat::run(&harness, command)).await,
            BenchScenario::Presence => Box::pin(presence::run(&harness, command)).await,
            BenchScenario::Rooms {
                size,
                ref service,
                unannounced,
                pause,
                in_flight,
                rate,
            } => {
                let rooms = BenchRooms {
                    size,
                    service: service.as_deref(),
                    unannounced,
                    pause: Duration::from_secs(pause),
                };
                let pacing = Pacing::new(in_flight, rate);
                Box::pin(rooms::run(&harness, command, rooms, pacing)).await
            }
            BenchScenario::Phones {
                size,
                ref service,
                in_flight,
                rate,
            } => {
                let pacing = Pacing::new(in_flight, rate);
                Box::pin(phones::run(
                    &harness,
                    command,
                    size,
                    service.as_deref(),
                    pacing,
                ))
                .await
            }
            BenchScenario::Travel {
                ref elsewhere,
                rate,
            } => Box::pin(travel::run(&harness, command, elsewhere, rate)).await,
            BenchScenario::Churn => Box::pin(churn::run(&harness, command)).await,
        }
    };
    harness.progress.show(command.scenario.name(), work).await
}
