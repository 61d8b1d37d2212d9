//! Checks the server's response against a row's expected outcome.

use rookery_testkit::{Client, ClientError, ServerEvent};
use rookery_xml::Element;

use crate::row::{ConnectionStage, ExpectedOutcome};

const STREAM: &str = "http://etherx.jabber.org/streams";
const STREAMS: &str = "urn:ietf:params:xml:ns:xmpp-streams";
const STANZAS: &str = "urn:ietf:params:xml:ns:xmpp-stanzas";
const SASL: &str = "urn:ietf:params:xml:ns:xmpp-sasl";

/// Waits for the server's response, and returns an error if it does not match `outcome`.
pub(crate) async fn check(
    client: &mut Client,
    stage: ConnectionStage,
    outcome: &ExpectedOutcome,
) -> Result<(), String> {
    match outcome {
        ExpectedOutcome::Closed => closed(client).await,
        ExpectedOutcome::Stream(condition) => ended(client, condition).await,
        ExpectedOutcome::Alert => alerted(client).await,
        ExpectedOutcome::Ignored => ignored(client, stage).await,
        _ => answered(client, outcome).await,
    }
}

/// Receives the next event, skipping stream headers.
async fn next(client: &mut Client) -> Result<ServerEvent, String> {
    loop {
        match client.receive().await {
            Ok(ServerEvent::Header(_)) => {}
            Ok(received) => return Ok(received),
            Err(error) => return Err(error.to_string()),
        }
    }
}

async fn closed(client: &mut Client) -> Result<(), String> {
    match next(client).await? {
        ServerEvent::Closed => Ok(()),
        ServerEvent::StreamEnd => match next(client).await? {
            ServerEvent::Closed => Ok(()),
            received => Err(format!("after the end: {}", shown(&received))),
        },
        received => Err(shown(&received)),
    }
}

/// Expects a TLS alert (RFC 8446 §6), which the client sees as invalid XML.
async fn alerted(client: &mut Client) -> Result<(), String> {
    match client.receive().await {
        Err(ClientError::Xml(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    }
}

/// Expects a stream error and the closing stream tag (RFC 6120 §4.9.1.1). The server must close the connection
/// once the client has closed its side.
async fn ended(client: &mut Client, condition: &str) -> Result<(), String> {
    let ServerEvent::Element(error) = next(client).await? else {
        return Err("the connection ended without an error".to_owned());
    };
    let named = error
        .is("error", STREAM)
        .then(|| named(&error, STREAMS))
        .flatten();
    if !is_among(named, condition) {
        return Err(describe(&error));
    }
    match next(client).await? {
        ServerEvent::StreamEnd => {}
        received => return Err(format!("after the error: {}", shown(&received))),
    }
    drop(client.send("</stream:stream>").await);
    // After malformed XML, the server may not recognise the closing tag.
    drop(client.shut_down().await);
    match next(client).await? {
        ServerEvent::Closed => Ok(()),
        received => Err(format!("after the end: {}", shown(&received))),
    }
}

/// Checks that the input got no response: the next element must be the reply to a harmless follow-up request.
async fn ignored(client: &mut Client, stage: ConnectionStage) -> Result<(), String> {
    let question = match stage {
        ConnectionStage::Bound => "<iq type='get' id='after'><ping xmlns='urn:xmpp:ping'/></iq>",
        ConnectionStage::Secured => "<abort xmlns='urn:ietf:params:xml:ns:xmpp-sasl'/>",
        _ => return Err("no follow-up request for this stage".to_owned()),
    };
    client
        .send(question)
        .await
        .map_err(|error| error.to_string())?;
    match next(client).await? {
        ServerEvent::Element(answer) if answer.attribute("id") == Some("after") => Ok(()),
        ServerEvent::Element(answer) if named(&answer, SASL) == Some("aborted") => Ok(()),
        received => Err(shown(&received)),
    }
}

async fn answered(client: &mut Client, outcome: &ExpectedOutcome) -> Result<(), String> {
    let own = client.jid().to_owned();
    let answer = match next(client).await? {
        ServerEvent::Element(answer) => answer,
        received => return Err(shown(&received)),
    };
    let holds = match outcome {
        ExpectedOutcome::Sasl(condition) => {
            answer.is("failure", SASL) && is_among(named(&answer, SASL), condition)
        }
        ExpectedOutcome::Stanza(condition) => {
            // The `<error/>` has the namespace of its stanza, which differs between clients and
            // components.
            let error = answer.child("error", answer.namespace());
            answer.attribute("type") == Some("error")
                && is_among(error.and_then(|error| named(error, STANZAS)), condition)
        }
        ExpectedOutcome::Element(name) => answer.name() == name,
        ExpectedOutcome::Result => answer.attribute("type") == Some("result"),
        ExpectedOutcome::Stamped => {
            answer.attribute("from") == Some(own.as_str())
                && answer.attribute("type") != Some("error")
        }
        _ => false,
    };
    if holds {
        Ok(())
    } else {
        Err(describe(&answer))
    }
}

/// Whether the condition is in `wanted`, which lists alternatives as `a|b` where the standard allows several.
fn is_among(named: Option<&str>, wanted: &str) -> bool {
    named.is_some_and(|named| wanted.split('|').any(|it| it == named))
}

/// The name of the condition in an error.
fn named<'a>(error: &'a Element, namespace: &str) -> Option<&'a str> {
    let mut conditions = error
        .children()
        .filter(|it| it.namespace() == namespace && it.name() != "text");
    conditions.next().map(Element::name)
}

fn shown(received: &ServerEvent) -> String {
    match received {
        ServerEvent::Element(element) => describe(element),
        other => format!("{other:?}"),
    }
}

/// Formats the element names of a tree for a failure message.
fn describe(element: &Element) -> String {
    let children: Vec<_> = element.children().map(describe).collect();
    format!("<{}>{}</>", element.name(), children.concat())
}

/// Ignores I/O errors from a send, because the server may already have closed the connection.
pub(crate) fn sent(result: Result<(), ClientError>) -> Result<(), String> {
    match result {
        Ok(()) | Err(ClientError::Io(_)) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}
