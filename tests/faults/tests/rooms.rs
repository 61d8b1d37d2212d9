//! What somebody has heard in a room is in its archive, in the order in which he heard it, also when the power fails: nothing
//! is reflected before it is durable (XEP-0045 §7.4, XEP-0313 §5.1.2).

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::pin::pin;

use futures_util::future::{join_all, select};
use rookery_testkit::{Client, ClientError, Disk, Options, Server, Survivors};
use rookery_xml::Element;

use crate::stage::with_accounts;

const PEOPLE: usize = 12;
const ROOMS: usize = 3;
/// How often power fails.
const ROUNDS: usize = 5;
/// How many messages of one person are under way.
const WINDOW: usize = 4;
const CLIENT: &str = "jabber:client";

/// A message in an archive: its id there, and its text.
type Said = (String, String);

fn room(person: usize) -> String {
    format!("room{}@conference.localhost", person % ROOMS)
}

/// The id that a message has in the archive, and its text, if it has one.
fn said(message: &Element) -> Option<Said> {
    let text = message.child("body", CLIENT)?.text().into_owned();
    let id = message.child("stanza-id", "urn:xmpp:sid:0")?;
    Some((id.attribute("id")?.to_owned(), text))
}

/// Enters a room as whoever looks after it, or as a guest.
async fn enter(server: &Server, person: usize) -> Result<Client, ClientError> {
    let mut client = server.log_in(&format!("user{person}"), "here").await?;
    let enter = format!(
        "<presence to='{}/user{person}'><x xmlns='http://jabber.org/protocol/muc'><history maxstanzas='0'/></x></presence>",
        room(person)
    );
    client.send(enter).await?;
    client
        .until(|it| it.child("subject", CLIENT).is_some())
        .await?;
    Ok(client)
}

/// Talks until the server is gone, and notes what is heard.
async fn talk(
    server: &Server,
    person: usize,
    round: usize,
    heard: &RefCell<Vec<Vec<Said>>>,
) -> Result<(), ClientError> {
    let mut client = enter(server, person).await?;
    heard.borrow_mut().push(Vec::new());
    let own = format!("{person} in round {round}: ");
    let say = |number: usize| {
        let to = room(person);
        format!("<message type='groupchat' to='{to}'><body>{own}{number}</body></message>")
    };
    let first: String = (0..WINDOW).map(say).collect();
    client.send(first).await?;
    let mut next = WINDOW;
    loop {
        let message = client.element().await?;
        assert_ne!(message.attribute("type"), Some("error"), "{message:?}");
        let Some(said) = said(&message) else { continue };
        let is_own = said.1.starts_with(&own);
        heard.borrow_mut().last_mut().unwrap().push(said);
        if is_own {
            client.send(say(next)).await?;
            next += 1;
        }
    }
}

/// All that the archive of a room has.
async fn archive(client: &mut Client, room: &str) -> Vec<Said> {
    let mut all: Vec<Said> = Vec::new();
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

/// Makes the rooms, which stay when they are empty.
async fn found(server: &Server) {
    for person in 0..ROOMS {
        let mut owner = enter(server, person).await.unwrap();
        let form = "<x xmlns='jabber:x:data' type='submit'><field var='muc#roomconfig_persistentroom'><value>1</value></field></x>";
        let open = format!(
            "<iq type='set' id='open' to='{}'><query xmlns='http://jabber.org/protocol/muc#owner'>{form}</query></iq>",
            room(person)
        );
        owner.ask("open", open).await.unwrap();
    }
}

#[tokio::test]
async fn what_was_heard_in_rooms_survives_a_loss_of_power() {
    let disk = Disk::new().unwrap();
    let names: Vec<String> = (0..PEOPLE).map(|person| format!("user{person}")).collect();
    let options = Options {
        environment: disk.environment(),
        data: Some(disk.seen()),
        extra: "[auth]\niterations = 4096\n".to_owned(),
        ..with_accounts(&names)
    };
    let mut server = Server::start(options).await.unwrap();
    found(&server).await;
    let heard = vec![RefCell::<Vec<Vec<Said>>>::default(); PEOPLE];
    for round in 0..ROUNDS {
        let count = || {
            heard
                .iter()
                .map(|it| it.borrow().iter().map(Vec::len).sum::<usize>())
                .sum::<usize>()
        };
        let enough = count() + 400 + round * 137;
        let talks = heard.iter().enumerate();
        let talks = talks.map(|(person, heard)| talk(&server, person, round, heard));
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
            0 => Survivors::None,
            _ => Survivors::Any { seed: round as u64 },
        };
        disk.lose_power(survivors).unwrap();
        server.restart().await.unwrap();
    }
    let mut count = 0;
    for number in 0..ROOMS {
        let mut client = enter(&server, number).await.unwrap();
        let archive = archive(&mut client, &room(number)).await;
        let texts: BTreeSet<&str> = archive.iter().map(|(_, text)| text.as_str()).collect();
        assert_eq!(texts.len(), archive.len(), "something is there twice");
        for person in (number..PEOPLE).step_by(ROOMS) {
            let heard = heard[person].borrow();
            count += heard.iter().map(|it| in_order(it, &archive)).sum::<usize>();
        }
    }
    assert!(count > 2000, "{count} is not much");
}

/// Somebody has heard what the archive has, in its order: how much.
fn in_order(heard: &[Said], archive: &[Said]) -> usize {
    let place = |said: &Said| {
        let place = archive.iter().position(|it| it == said);
        place.unwrap_or_else(|| panic!("{said:?} is lost"))
    };
    let places = heard.iter().map(place);
    assert!(places.is_sorted_by(|one, next| one < next), "{heard:?}");
    heard.len()
}

#[tokio::test]
async fn a_reflected_retraction_survives_a_kill_xep0424_s5_1() {
    let names: Vec<String> = (0..ROOMS).map(|person| format!("user{person}")).collect();
    let mut server = Server::start(with_accounts(&names)).await.unwrap();
    found(&server).await;
    let to = room(0);
    for round in 0..ROUNDS {
        let mut client = enter(&server, 0).await.unwrap();
        let message = format!("<message type='groupchat' to='{to}'><body>secret</body></message>");
        client.send(message).await.unwrap();
        let reflected = client.until(|it| said(it).is_some()).await.unwrap();
        let (id, _) = said(&reflected).unwrap();
        let retraction = format!(
            "<message type='groupchat' id='retraction' to='{to}'>\
             <retract xmlns='urn:xmpp:message-retract:1' id='{id}'/></message>"
        );
        client.ask("retraction", retraction).await.unwrap();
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
