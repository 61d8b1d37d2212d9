//! Room followers: phones with push, and MUC/Sub subscribers.
//!
//! To show that something is not delivered, a test sends a later message on the same route, and expects that one next.

mod archive;
mod cluster;
pub(crate) mod device;
mod keeping;
mod outages;
mod phones;
mod pressure;
mod push;
mod revocation;
mod subscribers;

use rookery_testkit::{Server, ServerOptions};

use self::device::Device;

const SERVICE: &str = "conference.localhost";
const ROOM: &str = "hall@conference.localhost";
const OTHER_ROOM: &str = "garden@conference.localhost";
/// A resumption timeout, in seconds, that outlasts a test.
const LONG: u32 = 600;

/// Options with the accounts `owner`, `service` and `users`.
fn options(users: &[&str], settings: &str) -> ServerOptions {
    let accounts = ["owner", "service"].iter().chain(users);
    ServerOptions {
        extra: format!(
            "\n[auth]\niterations = 4096\n[features.push]\ninclude_body = true\n{settings}\n"
        ),
        accounts: accounts.map(|&it| it.to_owned()).collect(),
        ..ServerOptions::default()
    }
}

fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|it| format!("{prefix}{it}")).collect()
}

fn rooms(count: usize) -> Vec<String> {
    (0..count).map(|it| format!("room{it}@{SERVICE}")).collect()
}

/// A server with [`ROOM`], its owner as an occupant, and a push service.
struct Fixture {
    server: Box<Server>,
    owner: Device,
    service: Device,
}

impl Fixture {
    async fn start(users: &[&str]) -> Self {
        Self::start_with(options(users, "")).await
    }

    async fn start_with(options: ServerOptions) -> Self {
        let server = Box::new(Box::pin(Server::start(options)).await.unwrap());
        let mut owner = Device::online(&server, "owner", "desk").await;
        owner.create(ROOM).await;
        let service = Device::online(&server, "service", "push").await;
        Self {
            server,
            owner,
            service,
        }
    }

    /// Stops the server gracefully. It would wait for clients that do not close their connections.
    async fn stop(&mut self) {
        for device in [&mut self.owner, &mut self.service] {
            device.client.shut_down().await.unwrap();
        }
        assert!(self.server.terminate().await.unwrap().success());
    }

    /// Starts the stopped server, and reconnects the push service and the owner.
    async fn restart(&mut self) {
        self.server.restart().await.unwrap();
        self.service = Device::online(&self.server, "service", "push").await;
        self.owner = Device::online(&self.server, "owner", "desk").await;
        self.owner.join(ROOM).await;
    }

    async fn log_in(&self, user: &str) -> Device {
        Device::phone(&self.server, user, LONG).await
    }

    /// A phone with push in the room. Its session expires a second after its connection is lost.
    async fn occupant(&self, user: &str) -> Device {
        let mut phone = Device::phone(&self.server, user, 1).await;
        phone.enable_push().await;
        phone.join(ROOM).await;
        phone
    }

    /// A phone with push that has subscribed to the room.
    async fn subscriber(&self, user: &str) -> Device {
        let mut phone = self.log_in(user).await;
        phone.enable_push().await;
        phone.subscribe(ROOM).await;
        phone
    }

    async fn post(&mut self, text: &str) {
        self.owner.post(ROOM, text).await;
    }

    /// Posts to the room, and checks that the next notification of each user is about that message.
    async fn post_and_wake(&mut self, text: &str, users: &[&str]) {
        self.post(text).await;
        for user in users {
            assert_eq!(self.service.next_push(user).await, text, "{user}");
        }
    }

    /// Checks that the next notification of each user is about a new chat message.
    async fn expect_no_push(&mut self, users: &[&str]) {
        for user in users {
            self.owner.tell(user, "chat").await;
            assert_eq!(self.service.next_push(user).await, "chat", "{user}");
        }
    }
}
