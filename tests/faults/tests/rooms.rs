//! Every room message that an occupant received is in the archive, in the same order, even after a power loss:
//! a message is reflected only once it is durable (XEP-0045 §7.4, XEP-0313 §5.1.2).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;

use futures_util::future::{join_all, select};
use rookery_testkit::{
    Client, ClientError, PowerLossWritePolicy, Server, ServerOptions, SimulatedDisk,
};
use rookery_xml::Element;

use crate::support::with_accounts;

const USERS: usize = 12;
const ROOMS: usize = 3;
/// How often power fails.
const ROUNDS: usize = 5;
/// Number of in-flight messages for each user.
const WINDOW: usize = 4;
const CLIENT: &str = "jabber:client";

/// The archive id and the body of a room message.
type ArchivedBody = (String, String);

fn room(user: usize) -> String {
    format!("room{}@conference.localhost", user % ROOMS)
}

/// Extracts the archive id and the body, if the message has both.
fn entry_of(message: &Element) -> Option<ArchivedBody> {
    let text = message.child("body", CLIENT)?.text().into_owned();
    let id = message.child("stanza-id", "urn:xmpp:sid:0")?;
    Some((id.attribute("id")?.to_owned(), text))
}

/// Logs a user in and joins its room. The first user to join becomes the owner.
async fn enter(server: &Server, user: usize) -> Result<Client, ClientError> {
    let mut client = server.log_in(&format!("user{user}"), "here").await?;
    let enter = format!(
        "<presence to='{}/user{user}'><x xmlns='http://jabber.org/protocol/muc'><history maxstanzas='0'/></x></presence>",
        room(user)
    );
    client.send(enter).await?;
    client
        .until(|it| it.child("subject", CLIENT).is_some())
        .await?;
    Ok(client)
}

/// Sends room messages until the server goes down, and records those received.
async fn talk(
    server: &Server,
    user: usize,
    round: usize,
    received: &RefCell<Vec<Vec<ArchivedBody>>>,
) -> Result<(), ClientError> {
    let mut client = enter(server, user).await?;
    received.borrow_mut().push(Vec::new());
    let own = format!("{user} in round {round}: ");
    let stanza = |number: usize| {
        let to = room(user);
        format!("<message type='groupchat' to='{to}'><body>{own}{number}</body></message>")
    };
    let first: String = (0..WINDOW).map(stanza).collect();
    client.send(first).await?;
    let mut next = WINDOW;
    loop {
        let message = client.element().await?;
        assert_ne!(message.attribute("type"), Some("error"), "{message:?}");
        let Some(entry) = entry_of(&message) else {
            continue;
        };
        let is_own = entry.1.starts_with(&own);
        received.borrow_mut().last_mut().unwrap().push(entry);
        if is_own {
            client.send(stanza(next)).await?;
            next += 1;
        }
    }
}

/// Fetches a room's entire archive.
async fn archive(client: &mut Client, room: &str) -> Vec<ArchivedBody> {
    let mut all: Vec<ArchivedBody> = Vec::new();
    loop {
        let after = all
            .last()
            .map_or_else(String::new, |(id, _)| format!("<after>{id}</after>"));
        let query = format!(
            "<iq type='set' id='past' to='{room}'><query xmlns='urn:xmpp:mam:2'>\
             <set xmlns='http://jabber.org/protocol/rsm'><max>100</max>{after}</set></query></iq>"
        );
        client.send(query).await.unwrap();
        loop {
            let answer = client.until(|_| true).await.unwrap();
            if answer.attribute("id") == Some("past") {
                let end = answer.child("fin", "urn:xmpp:mam:2").unwrap();
                if end.attribute("complete") == Some("true") {
                    return all;
                }
                break;
            }
            let Some(result) = answer.child("result", "urn:xmpp:mam:2") else {
                continue;
            };
            let forwarded = result.child("forwarded", "urn:xmpp:forward:0").unwrap();
            let message = forwarded.child("message", CLIENT).unwrap();
            let text = message
                .child("body", CLIENT)
                .map(|it| it.text().into_owned());
            all.push((
                result.attribute("id").unwrap().to_owned(),
                text.unwrap_or_default(),
            ));
        }
    }
}

/// Creates the rooms as persistent rooms.
async fn create_rooms(server: &Server) {
    for user in 0..ROOMS {
        let mut owner = enter(server, user).await.unwrap();
        let form = "<x xmlns='jabber:x:data' type='submit'><field var='muc#roomconfig_persistentroom'><value>1</value></field></x>";
        let open = format!(
            "<iq type='set' id='open' to='{}'><query xmlns='http://jabber.org/protocol/muc#owner'>{form}</query></iq>",
            room(user)
        );
        owner.ask("open", open).await.unwrap();
    }
}

#[tokio::test]
async fn reflected_room_messages_survive_power_loss() {
    let disk = SimulatedDisk::new().unwrap();
    let names: Vec<String> = (0..USERS).map(|user| format!("user{user}")).collect();
    let options = ServerOptions {
        environment: disk.environment(),
        data: Some(disk.seen()),
        extra: "[auth]\niterations = 4096\n".to_owned(),
        ..with_accounts(&names)
    };
    let mut server = Server::start(options).await.unwrap();
    create_rooms(&server).await;
    let received = vec![RefCell::<Vec<Vec<ArchivedBody>>>::default(); USERS];
    for round in 0..ROUNDS {
        let count = || {
            received
                .iter()
                .map(|it| it.borrow().iter().map(Vec::len).sum::<usize>())
                .sum::<usize>()
        };
        let enough = count() + 400 + round * 137;
        let talks = received.iter().enumerate();
        let talks = talks.map(|(user, received)| talk(&server, user, round, received));
        let end = async {
            while count() < enough {
                tokio::task::yield_now().await;
            }
            server.signal("KILL").unwrap();
        };
        let all = join_all(talks);
        select(pin!(all), pin!(end)).await;
        server.exited().await.unwrap();
        let survivors = match round % 2 {
            0 => PowerLossWritePolicy::None,
            _ => PowerLossWritePolicy::Any { seed: round as u64 },
        };
        disk.lose_power(survivors).unwrap();
        server.restart().await.unwrap();
    }
    let mut count = 0;
    for number in 0..ROOMS {
        let mut client = enter(&server, number).await.unwrap();
        let archive = archive(&mut client, &room(number)).await;
        let texts: BTreeSet<&str> = archive.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(texts.len(), archive.len(), "duplicate in the archive");
        for user in (number..USERS).step_by(ROOMS) {
            let received = received[user].borrow();
            count += received
                .iter()
                .map(|it| in_order(it, &archive))
                .sum::<usize>();
        }
    }
    assert!(count > 2000, "only {count} messages");
}

/// Asserts that the received messages are in the archive in the same order, and returns their count.
fn in_order(received: &[ArchivedBody], archive: &[ArchivedBody]) -> usize {
    let place = |entry: &ArchivedBody| {
        let place = archive.iter().position(|it| it == entry);
        place.unwrap_or_else(|| panic!("{entry:?} is lost"))
    };
    let places = received.iter().map(place);
    assert!(places.is_sorted_by(|one, next| one < next), "{received:?}");
    received.len()
}

#[tokio::test]
async fn a_reflected_retraction_survives_a_kill_xep0424_s5_1() {
    let names: Vec<String> = (0..ROOMS).map(|user| format!("user{user}")).collect();
    let mut server = Server::start(with_accounts(&names)).await.unwrap();
    create_rooms(&server).await;
    let to = room(0);
    for round in 0..ROUNDS {
        let mut client = enter(&server, 0).await.unwrap();
        let message = format!("<message type='groupchat' to='{to}'><body>secret</body></message>");
        client.send(message).await.unwrap();
        let reflected = client.until(|it| entry_of(it).is_some()).await.unwrap();
        let (id, _) = entry_of(&reflected).unwrap();
        let retraction = format!(
            "<message type='groupchat' id='retraction' to='{to}'>\
             <retract xmlns='urn:xmpp:message-retract:1' id='{id}'/></message>"
        );
        client.send(retraction).await.unwrap();
        let reflected = client.until(|it| it.attribute("id") == Some("retraction"));
        reflected.await.unwrap();
        server.kill().unwrap();
        server.restart().await.unwrap();

        let mut client = enter(&server, 0).await.unwrap();
        let archived = archive(&mut client, &to).await;
        assert!(
            archived.contains(&(id, String::new())),
            "round {round}: {archived:?}"
        );
    }
}
