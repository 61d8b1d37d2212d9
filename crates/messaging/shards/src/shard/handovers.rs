//! Collects the accounts' unfinished work when the node stops, and returns it to them when it starts.

use actix::Handler;
use bytes::Bytes;
use rookery_accounts::{AccountInput, InputSourceAndPermit};
use rookery_stanza::BareJid;

use super::{AccountWorkerActor, HoldNotifications, ListHandovers, RestoreHandover};

impl Handler<HoldNotifications> for AccountWorkerActor {
    type Result = bool;

    fn handle(&mut self, _: HoldNotifications, context: &mut Self::Context) -> bool {
        let is_first = !std::mem::replace(&mut self.local.dispatcher.is_stopping, true);
        // Another node may start first, and would not have this node's saved handovers.
        let unstored = self.local.slots.iter_mut().filter_map(|it| {
            let account = &mut it.home.account;
            (!account.awaits_push_service() && account.hasten_push_write())
                .then(|| account.jid().clone())
        });
        let unstored: Vec<_> = unstored.collect();
        self.handle_dequeued(context, |shard| {
            if is_first {
                shard.local.repeat_early_presence(true);
            }
            for account in &unstored {
                let cause = InputSourceAndPermit::default();
                (shard.local).submit_input(account, AccountInput::DeadlinePassed, cause);
            }
        });
        let mut slots = self.local.slots.watched();
        slots.any(|it| it.home.account.awaits_push_service())
    }
}

impl Handler<ListHandovers> for AccountWorkerActor {
    type Result = Vec<(BareJid, Bytes)>;

    fn handle(&mut self, _: ListHandovers, _: &mut Self::Context) -> Self::Result {
        let mut handovers = Vec::new();
        for home in self.local.slots.watched().map(|it| &it.home) {
            let works = home
                .account
                .handover()
                .into_iter()
                .chain(home.queue.handovers());
            handovers.extend(works.map(|it| (home.account.jid().clone(), it)));
        }
        handovers
    }
}

impl Handler<RestoreHandover> for AccountWorkerActor {
    type Result = ();

    fn handle(
        &mut self,
        RestoreHandover(account, work): RestoreHandover,
        context: &mut Self::Context,
    ) {
        self.handle_dequeued(context, |shard| {
            shard
                .protocol()
                .input(&account, AccountInput::handover(&account, &work), None);
        });
    }
}
