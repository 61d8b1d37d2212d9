//! Generator of messages between many accounts.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::message_log::{
    MessageIdAssigner, MessageStoragePurpose, MessageToStore, NewMessageRow, StanzaDedupId,
};
use tokio::time::Instant;

/// Number of accounts that exchange messages.
pub(crate) const ACCOUNTS: u64 = 10_000;
/// Payload size in bytes.
pub(crate) const PAYLOAD_BYTES: usize = 300;
/// Receive time of the first message.
pub(crate) const START: u64 = 1_700_000_000_000;

/// Generates messages between accounts. Each is stored twice: for its sender and its recipient.
pub(crate) struct MessageGenerator {
    accounts: Vec<BareJid>,
    addresses: Vec<Jid>,
    next: Cell<u64>,
    writer: RefCell<MessageIdAssigner>,
    payload: Bytes,
    begun: Instant,
}

impl MessageGenerator {
    pub(crate) fn new() -> Self {
        let accounts: Vec<BareJid> = (0..ACCOUNTS).map(account).collect();
        let address = |account: &BareJid| account.with_resource("phone").expect("a resource");
        Self {
            addresses: accounts.iter().map(address).collect(),
            accounts,
            next: Cell::new(0),
            writer: RefCell::default(),
            payload: vec![b'x'; PAYLOAD_BYTES].into(),
            begun: Instant::now(),
        }
    }

    fn pair(&self) -> (u64, usize, usize) {
        let number = self.next.get();
        self.next.set(number + 1);
        let pick = |number: u64| usize::try_from(number % ACCOUNTS).unwrap_or_default();
        (
            number,
            pick(number.wrapping_mul(7919)),
            pick(number.wrapping_mul(104_729) + 1),
        )
    }

    /// Generates the next message: an archived copy for the sender, and a copy that awaits delivery
    /// for the recipient.
    pub(crate) fn message(&self) -> (BareJid, Vec<NewMessageRow>) {
        let (number, from, to) = self.pair();
        let received = self.begun.elapsed().as_millis();
        let row = |of: usize, with: usize, purpose| {
            let message = MessageToStore {
                ingress: StanzaDedupId {
                    session: from as u64,
                    count: number,
                },
                received: START + u64::try_from(received).unwrap_or_default(),
                origin: None,
                with: self.addresses.get(with).expect("an address").clone(),
                purpose,
                payload: self.payload.clone(),
            };
            let account = self.accounts.get(of).expect("an account").clone();
            // All accounts share one id generator, so the message ids of each account increase.
            self.writer.borrow_mut().next_row(account, message)
        };
        let rows = vec![
            row(from, to, MessageStoragePurpose::Archive),
            row(
                to,
                from,
                MessageStoragePurpose::Both(vec!["phone".to_owned()]),
            ),
        ];
        (self.accounts.get(to).expect("an account").clone(), rows)
    }
}

/// The account with this number.
pub(crate) fn account(number: u64) -> BareJid {
    BareJid::parse(&format!("user{number}@montague.example")).expect("a valid address")
}
