//! Followers on three nodes, one of which drains or crashes.

use rookery_testkit::{Cluster, Server};

use super::device::{Device, body, groupchat};
use super::{LONG, numbered, options, rooms};
use crate::administration::fixture::run;

/// Several users of each kind, so that some accounts are at home on the node that goes away.
const PHONES: [&str; 3] = ["phone0", "phone1", "phone2"];
const ONLINE: [&str; 3] = ["online0", "online1", "online2"];
const OFFLINE: [&str; 3] = ["offline0", "offline1", "offline2"];

/// Rooms on all nodes, which all users follow.
struct Groups {
    rooms: Vec<String>,
    owner: Device,
    service: Device,
    online: Vec<Device>,
    phones: Vec<Device>,
}

impl Groups {
    /// Connects the phones to the last node, and the online subscribers to `subscriber_node`.
    async fn start(subscriber_node: usize) -> (Cluster, Self) {
        let options = options(&[PHONES, ONLINE, OFFLINE].concat(), "");
        let cluster = Box::pin(Cluster::start(3, options)).await.unwrap();
        for node in &cluster.nodes {
            node.until_metric("rookery_raft_members{role=\"voter\"}", 3.0)
                .await
                .unwrap();
        }
        let mut groups = Self {
            rooms: Vec::new(),
            owner: Device::online(&cluster.nodes[0], "owner", "desk").await,
            service: Device::online(&cluster.nodes[0], "service", "push").await,
            online: Vec::new(),
            phones: Vec::new(),
        };
        let mut names = rooms(100).into_iter();
        while cluster.nodes[2].metric("rookery_muc_rooms").await.unwrap() < Some(2.0) {
            let room = names.next().unwrap();
            groups.owner.create(&room).await;
            groups.rooms.push(room);
        }
        for user in PHONES {
            let mut phone = Device::phone(&cluster.nodes[2], user, 1).await;
            phone.enable_push().await;
            for room in &groups.rooms {
                phone.join(room).await;
            }
            groups.phones.push(phone);
        }
        for user in OFFLINE {
            groups
                .subscriber(&cluster.nodes[1], user)
                .await
                .log_out()
                .await;
        }
        for user in ONLINE {
            let device = groups
                .subscriber(&cluster.nodes[subscriber_node], user)
                .await;
            groups.online.push(device);
        }
        (cluster, groups)
    }

    async fn subscriber(&self, node: &Server, user: &str) -> Device {
        let mut device = Device::phone(node, user, LONG).await;
        device.enable_push().await;
        for room in &self.rooms {
            device.subscribe(room).await;
        }
        device
    }

    /// Sends messages to all rooms, and waits only until each has accepted the first.
    async fn burst(&mut self) {
        for text in numbered("m", 20) {
            for room in &self.rooms {
                self.owner.send(&groupchat(room, &text)).await;
            }
        }
        for room in &self.rooms {
            self.owner.take(&[room, "id='m0'"]).await;
        }
    }

    /// Checks that each room wakes all absent followers, and that subscribers get exactly the room's archive.
    async fn check(&mut self, node: &Server) {
        for room in &self.rooms {
            for user in PHONES {
                self.owner.until_left(room, user).await;
            }
        }
        for room in &self.rooms {
            self.owner.post(room, room).await;
            for user in [PHONES, OFFLINE].concat() {
                self.service.until_push(user, room).await;
            }
        }
        for user in OFFLINE {
            self.online.push(Device::phone(node, user, LONG).await);
        }
        for room in &self.rooms {
            let archive = self.owner.archive(room, &[], "").await;
            assert_eq!(archive.bodies().first(), Some(&"m0"));
            for device in &mut self.online {
                for text in archive.bodies() {
                    let message = device.take(&[room, "<body>"]).await;
                    assert_eq!(body(&message), text, "{message}");
                }
            }
        }
        for device in &mut self.online {
            device.expect_no("<body>").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn followers_miss_nothing_when_the_node_of_their_rooms_is_killed() {
    let (mut cluster, mut groups) = Box::pin(Groups::start(1)).await;
    groups.burst().await;
    cluster.nodes[2].kill().unwrap();
    groups.check(&cluster.nodes[1]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn followers_miss_nothing_when_their_sessions_and_rooms_are_drained() {
    let (cluster, mut groups) = Box::pin(Groups::start(2)).await;
    groups.phones.clear();
    groups.burst().await;
    run(&cluster.nodes[2], "node drain");
    for (device, user) in groups.online.iter_mut().zip(ONLINE) {
        device.client.closed().await.unwrap();
        *device = Device::resume(&cluster.nodes[1], user, device.stream.clone()).await;
    }
    groups.check(&cluster.nodes[1]).await;
}
