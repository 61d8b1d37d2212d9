//! Unanswered IQ requests and unsolicited IQ responses (RFC 6120 §8.2.3).

use std::net::IpAddr;

use super::{ActResult, bound, check};
use crate::servers::TestServers;

/// Thousands of unanswered requests do not block the sender, the recipient or other clients.
pub(super) async fn requests_that_nobody_answers_cost_nothing_that_stays(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut silent = servers.server.log_in("silent", "here").await?;
    let mut asker = bound(&servers.server, source, "asker").await?;
    for number in 0..3000 {
        let request = format!(
            "<iq type='get' id='{number}' to='silent@localhost/here'><x xmlns='urn:example:x'/></iq>"
        );
        asker.send(request).await?;
    }
    for number in 0..3000 {
        let asked = silent.element().await?;
        check(
            asked.attribute("id") == Some(number.to_string().as_str()),
            "a request is lost",
        )?;
    }
    asker.ping("localhost").await?;
    silent.log_out().await?;
    asker.ping("localhost").await?;
    Ok(())
}

/// The server pushes every roster change to a client that never acknowledges a push (RFC 6121 §2.1.6).
pub(super) async fn pushes_that_nobody_answers_cost_nothing_that_stays(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    const CHANGES: usize = 300;
    let mut silent = servers.server.log_in("asked", "here").await?;
    let roster = "<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>";
    silent.ask("r", roster).await?;
    let mut busy = bound(&servers.server, source, "asked").await?;
    let changes = (0..CHANGES).map(|number| {
        format!(
            "<iq type='set' id='{number}'><query xmlns='jabber:iq:roster'>\
             <item jid='x@localhost' name='{number}'/></query></iq>"
        )
    });
    busy.send(changes.collect::<String>()).await?;
    for number in 0..CHANGES {
        let answer = busy.element().await?;
        let is_next = answer.attribute("id") == Some(number.to_string().as_str());
        check(is_next, format!("{number}: {answer:?}"))?;
        let push = silent.element().await?;
        check(push.attribute("type") == Some("set"), format!("{push:?}"))?;
    }
    silent.ping("localhost").await?;
    Ok(())
}

/// A client keeps advertising new capability hashes, which the server queries at most once each (XEP-0115 §6.2).
/// Missing responses and huge, wrong responses have no effect.
pub(super) async fn capabilities_that_nobody_explains_cost_nothing_that_stays(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    const TIMES: usize = 500;
    let mut client = bound(&servers.server, source, "greedy").await?;
    let presence = (0..TIMES).map(|number| {
        format!(
            "<presence><c xmlns='http://jabber.org/protocol/caps' hash='sha-1' \
             node='urn:example:x' ver='{number}AAAAAAAAAAAAAAAAAAAAAAAAAA='/></presence>"
        )
    });
    client.send(presence.collect::<Vec<_>>().concat()).await?;
    let ping = "<iq type='get' id='after'><ping xmlns='urn:xmpp:ping'/></iq>";
    client.send(ping).await?;
    let mut questions = Vec::new();
    loop {
        let element = client.element().await?;
        let id = element.attribute("id").unwrap_or_default();
        match element.attribute("type") {
            Some("result") if id == "after" => break,
            Some("get") => questions.push(id.to_owned()),
            _ => {}
        }
    }
    let asked = questions.len();
    check(asked > 0 && asked <= TIMES, format!("{asked} questions"))?;
    let features = (0..6000).map(|number| format!("<feature var='urn:example:{number}'/>"));
    let features = features.collect::<Vec<_>>().concat();
    for id in questions.iter().rev().take(5) {
        let answer = format!(
            "<iq type='result' id='{id}'>\
             <query xmlns='http://jabber.org/protocol/disco#info'>{features}</query></iq>"
        );
        client.send(answer).await?;
    }
    client.ping("localhost").await?;
    Ok(())
}

/// Responses to requests that the server never sent have no effect.
pub(super) async fn answers_to_nothing_change_nothing(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = bound(&servers.server, source, "items").await?;
    let forged = (0..2000).map(|number| {
        format!(
            "<iq type='result' id='{number}'><query xmlns='jabber:iq:roster'>\
             <item jid='x{number}@localhost' subscription='both'/></query></iq>\
             <iq type='result' id='{number}' to='localhost'>\
             <query xmlns='http://jabber.org/protocol/disco#info'/></iq>"
        )
    });
    for answers in forged.collect::<Vec<_>>().chunks(100) {
        client.send(answers.concat()).await?;
    }
    let roster = "<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>";
    client.send(roster).await?;
    let next = client.element().await?;
    check(next.attribute("id") == Some("r"), format!("{next:?}"))?;
    let query = next.children().next().ok_or("no roster")?;
    check(
        query.children().count() == 0,
        "an answer changed the roster",
    )
}
