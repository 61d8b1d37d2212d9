//! The fixed sequence of actions that each phone performs, and the recipients of each action.

use crate::options::BenchOptions;

/// The number of actions after which the sequence repeats.
const CYCLE: u64 = 100;
/// The distance between the starting points of neighbouring accounts. It is coprime to [`CYCLE`], so 100 accounts
/// produce the exact mix in every step.
const STAGGER: u64 = 37;

/// One operation of a phone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Action {
    Chat,
    RoomMessage,
    Presence,
    Resumption,
    CatchUp,
}

/// One of the two devices of the account with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Device {
    Phone(u32),
    Desktop(u32),
}

/// The account that `account` sends its chat messages to.
pub(super) fn chat_partner(options: &BenchOptions, account: u32) -> u32 {
    (account + 1) % options.users
}

// === impl Action ===

impl Action {
    pub(super) const ALL: [Self; 5] = [
        Self::Chat,
        Self::RoomMessage,
        Self::Presence,
        Self::Resumption,
        Self::CatchUp,
    ];

    /// The action that an account performs after `step` earlier ones.
    pub(super) fn at(account: u32, step: u64) -> Self {
        match (u64::from(account) * STAGGER + step) % CYCLE {
            0 => Self::Resumption,
            1 => Self::CatchUp,
            slot if slot % 10 == 5 => Self::RoomMessage,
            slot if slot % 25 == 12 => Self::Presence,
            _ => Self::Chat,
        }
    }

    /// The name in the report.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Chat => "chat",
            Self::RoomMessage => "rooms",
            Self::Presence => "presence",
            Self::Resumption => "resumption",
            Self::CatchUp => "catch-up",
        }
    }

    /// The devices that must receive this action of `sender`, or the server's response to it.
    pub(super) fn recipients(
        self,
        options: &BenchOptions,
        room_size: u32,
        sender: u32,
    ) -> Vec<Device> {
        match self {
            Self::Chat => {
                let [phone, desktop] = Device::both(chat_partner(options, sender));
                vec![phone, desktop, Device::Desktop(sender)]
            }
            Self::RoomMessage => {
                let first = sender / room_size * room_size;
                (first..options.users.min(first + room_size))
                    .flat_map(Device::both)
                    .collect()
            }
            Self::Presence => options.neighbours(sender).flat_map(Device::both).collect(),
            Self::Resumption | Self::CatchUp => vec![Device::Phone(sender)],
        }
    }
}

// === impl Device ===

impl Device {
    pub(super) fn both(account: u32) -> [Self; 2] {
        [Self::Phone(account), Self::Desktop(account)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_mix_holds_for_each_account_and_for_each_step() {
        let shares = |actions: Vec<Action>| {
            Action::ALL.map(|kind| actions.iter().filter(|it| **it == kind).count())
        };
        let account = (0..100).map(|step| Action::at(7, step)).collect();
        let step = (0..100).map(|account| Action::at(account, 7)).collect();
        assert_eq!([shares(account), shares(step)], [[84, 10, 4, 1, 1]; 2]);
    }

    #[test]
    fn last_room_holds_the_remaining_accounts() {
        let recipients = Action::RoomMessage.recipients(&BenchOptions::default(), 199, 199);
        assert_eq!(recipients, Device::both(199));
    }
}
