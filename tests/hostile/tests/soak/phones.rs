//! Mobile clients of the soak test. They lose their connections and usually resume, and they exercise queued
//! delivery, the archive, carbons and push notifications.

use std::cell::Cell;
use std::time::Duration;

use rookery_testkit::{Client, ClientError, Server, ServerEvent};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::SoakContext;

const SM: &str = "urn:xmpp:sm:3";
const CLIENT: &str = "jabber:client";
/// Interval between messages to a phone.
const SEND_INTERVAL: Duration = Duration::from_millis(100);
/// Number of stanzas that a phone receives before its connection breaks.
const STANZAS_PER_CONNECTION: u32 = 30;
/// How long a phone stays offline. Shorter than the server's `resume_timeout_seconds`.
const OFFLINE_TIME: Duration = Duration::from_secs(1);
/// One in this many reconnects starts a new session, and abandons the detached one.
const NEW_SESSION_EVERY: u32 = 4;

pub(crate) fn phone(number: usize) -> String {
    format!("phone{number}")
}

pub(crate) fn caller(number: usize) -> String {
    format!("caller{number}")
}

/// The account that acts as the push service for all phones.
pub(crate) const SERVICE: &str = "service";

/// Counts resumptions, archive pages, carbons and push notifications.
#[derive(Debug, Default)]
pub(crate) struct PhoneCounters {
    resumed: Cell<u64>,
    pages: Cell<u64>,
    carbons: Cell<u64>,
    pushes: Cell<u64>,
}

/// A mobile client with stream management.
struct Phone {
    client: Client,
    id: String,
    received: u32,
}

// === impl PhoneCounters ===

impl PhoneCounters {
    /// Asserts that each feature was exercised.
    pub(crate) fn assert_used(&self) {
        for count in [&self.resumed, &self.pages, &self.carbons, &self.pushes] {
            assert!(count.get() > 0, "{self:?}");
        }
        println!("{self:?}");
    }
}

fn count(cell: &Cell<u64>) {
    cell.set(cell.get() + 1);
}

// === impl Phone ===

impl Phone {
    async fn begin(server: &Server, name: &str) -> Result<Self, ClientError> {
        Self::enable(server.log_in(name, "phone").await?).await
    }

    /// Enables stream management, push and carbons, and sends initial presence.
    async fn enable(mut client: Client) -> Result<Self, ClientError> {
        client
            .send(format!("<enable xmlns='{SM}' resume='true'/>"))
            .await?;
        let enabled = client.until(|it| it.is("enabled", SM)).await?;
        let mut phone = Self {
            client,
            id: enabled.attribute("id").unwrap_or_default().to_owned(),
            received: 0,
        };
        let push = format!(
            "<iq type='set' id='p'><enable xmlns='urn:xmpp:push:0' jid='{SERVICE}@localhost/app' node='n'/></iq>"
        );
        let all = "<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq><presence/>";
        phone.client.send(format!("{push}{all}")).await?;
        Ok(phone)
    }

    /// Resumes the stream, or starts a new session if that fails.
    async fn resume(
        soak: &SoakContext,
        name: &str,
        (id, received): (String, u32),
    ) -> Result<Self, ClientError> {
        let mut client = Client::connect(soak.server.c2s).await?;
        client.open("localhost").await?;
        client
            .start_tls(&soak.server.trust(&[])?, "localhost")
            .await?;
        client.open("localhost").await?;
        client.authenticate(name, Server::PASSWORD).await?;
        client.open("localhost").await?;
        let resume = format!("<resume xmlns='{SM}' previd='{id}' h='{received}'/>");
        client.send(resume).await?;
        if client.element().await?.is("resumed", SM) {
            count(&soak.phones.resumed);
            return Ok(Self {
                client,
                id,
                received,
            });
        }
        client.bind("phone").await?;
        Self::enable(client).await
    }

    /// Requests the last archive page, then receives and acknowledges a fixed number of stanzas.
    async fn live(&mut self, soak: &SoakContext) -> Result<(), ClientError> {
        let query = "<iq type='set' id='m'><query xmlns='urn:xmpp:mam:2'>\
                     <set xmlns='http://jabber.org/protocol/rsm'><max>20</max><before/></set></query></iq>";
        self.client.send(query).await?;
        let before = self.received;
        while self.received < before + STANZAS_PER_CONNECTION {
            let element = self.client.element().await?;
            if element.namespace() == CLIENT {
                self.received += 1;
            }
            if element.name() == "iq" && element.attribute("id") == Some("m") {
                count(&soak.phones.pages);
            }
            if element.child("sent", "urn:xmpp:carbons:2").is_some() {
                count(&soak.phones.carbons);
            }
            if element.is("r", SM) || self.received.is_multiple_of(10) {
                let acknowledge = format!("<a xmlns='{SM}' h='{}'/>", self.received);
                self.client.send(acknowledge).await?;
            }
        }
        Ok(())
    }
}

/// Runs a phone until the test ends, repeatedly dropping its connection while stanzas are in flight.
pub(crate) async fn run_phone(soak: &SoakContext, number: usize) {
    let name = phone(number);
    let mut phone = Phone::begin(&soak.server, &name).await.unwrap();
    let mut reconnects = 0;
    while soak.is_running() {
        phone.live(soak).await.unwrap();
        let former = (phone.id.clone(), phone.received);
        drop(phone);
        reconnects += 1;
        let back = Instant::now() + OFFLINE_TIME;
        tokio::time::sleep_until(back).await;
        phone = match reconnects % NEW_SESSION_EVERY {
            0 => Phone::begin(&soak.server, &name).await.unwrap(),
            _ => Phone::resume(soak, &name, former).await.unwrap(),
        };
        soak.stats.visited();
    }
    phone.client.log_out().await.unwrap();
}

/// Sends messages to a phone from another account, and from the phone's second device to trigger carbons.
pub(crate) async fn message_phone(soak: &SoakContext, number: usize) {
    let to = format!("{}@localhost", phone(number));
    let mut caller = soak.server.log_in(&caller(number), "desk").await.unwrap();
    let mut device = soak.server.log_in(&phone(number), "desk").await.unwrap();
    let mut pace = interval(SEND_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Keep sending after the test's end time: a phone checks the clock only after it has received enough stanzas.
    let end = soak.end + 3 * OFFLINE_TIME;
    while Instant::now() < end {
        tokio::select! {
            _ = pace.tick() => {
                caller.tell(&to, "and another thing").await.unwrap();
                device.tell("talker0@localhost", "from my desk").await.unwrap();
            }
            received = caller.receive() => assert!(matches!(received, Ok(ServerEvent::Element(_)))),
        }
    }
    caller.log_out().await.unwrap();
    device.log_out().await.unwrap();
}

/// Acts as the push service: counts and answers push notifications.
pub(crate) async fn run_push_service(soak: &SoakContext) {
    let mut service = soak.server.log_in(SERVICE, "app").await.unwrap();
    let end = soak.end + 3 * OFFLINE_TIME;
    while let Ok(received) = service.receive_until(end).await {
        let ServerEvent::Element(iq) = received else {
            panic!("{received:?}");
        };
        if iq.name() != "iq" || iq.attribute("type") != Some("set") {
            continue;
        }
        count(&soak.phones.pushes);
        let (from, id) = (iq.attribute("from").unwrap(), iq.attribute("id").unwrap());
        let answer = format!("<iq type='result' to='{from}' id='{id}'/>");
        service.send(answer).await.unwrap();
    }
    service.log_out().await.unwrap();
}
