//! Brings a change of the shared groups to the loaded accounts, at a pace that leaves time for stanzas.

use std::sync::Arc;
use std::time::Duration;

use actix::{AsyncContext as _, Context, Handler, Message};
use rookery_accounts::{AccountInput, HostGroups, InputSourceAndPermit};
use rookery_stanza::BareJid;

use super::{AccountWorkerActor, WorkerLocalAccounts};

/// The shard works on a change for this long, and then pauses for as long.
const TIME_SLICE: Duration = Duration::from_millis(5);
/// The pause before accounts get their next portion of roster pushes.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// Replaces the shared groups of a host.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SetGroups(pub(crate) String, pub(crate) Option<Arc<HostGroups>>);

impl Handler<SetGroups> for AccountWorkerActor {
    type Result = ();

    fn handle(&mut self, SetGroups(host, groups): SetGroups, context: &mut Context<Self>) {
        self.handle_dequeued(context, |shard| {
            let local = &mut shard.local;
            let all = &mut Arc::make_mut(&mut local.env).groups;
            match groups {
                Some(groups) => all.insert(host, groups),
                None => all.remove(&host),
            };
            local.dispatcher.env = Arc::clone(&local.env);
        });
        let outdated = self.local.accounts_with_old_groups();
        if let Some(timer) = self.groups_timer.take() {
            context.cancel_future(timer);
        }
        self.update_groups(outdated, context);
    }
}

impl AccountWorkerActor {
    fn update_groups(&mut self, mut accounts: Vec<BareJid>, context: &mut Context<Self>) {
        if accounts.is_empty() {
            return;
        }
        let end = self.local.clock.now() + TIME_SLICE;
        while self.local.clock.now() < end
            && let Some(account) = accounts.pop()
        {
            self.handle_with(context, |shard| shard.local.submit_group_change(&account));
        }
        let pause = if accounts.is_empty() {
            ROUND_INTERVAL
        } else {
            TIME_SLICE
        };
        self.groups_timer = Some(context.run_later(pause, move |shard, context| {
            shard.groups_timer = None;
            if accounts.is_empty() {
                accounts = shard.local.accounts_with_old_groups();
            }
            shard.update_groups(accounts, context);
        }));
    }
}

impl WorkerLocalAccounts {
    fn accounts_with_old_groups(&mut self) -> Vec<BareJid> {
        let accounts = self.slots.iter_mut().map(|slot| &mut slot.home.account);
        let mut outdated: Vec<_> = accounts
            .filter_map(|it| (!it.try_refresh_groups(&self.env)).then(|| it.jid().clone()))
            .collect();
        // Each change starts a new round. Starting elsewhere each time lets a series of changes reach all accounts.
        let start = usize::try_from(self.numbers.next())
            .unwrap_or_default()
            .checked_rem(outdated.len());
        outdated.rotate_left(start.unwrap_or_default());
        outdated
    }

    fn submit_group_change(&mut self, account: &BareJid) {
        let is_change = |input: &AccountInput| matches!(input, AccountInput::GroupsChanged);
        if self
            .slots
            .of(account)
            .is_some_and(|it| it.may_begin() && it.home.queue.find(is_change).is_none())
        {
            self.submit_input(
                account,
                AccountInput::GroupsChanged,
                InputSourceAndPermit::default(),
            );
        }
    }
}
