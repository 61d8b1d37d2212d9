//! Shortcuts for the XMPP side of the tests.

use rookery_testkit::{Client, Server};

use crate::proxy::{ROMEO, ScriptedSipProxy, SipText};

/// Logs in as Juliet, and becomes available.
pub(crate) async fn juliet(server: &Server) -> Client {
    let mut client = server.log_in("juliet", "balcony").await.unwrap();
    set(
        &mut client,
        "<query xmlns='jabber:iq:roster'><item jid='nurse@localhost'/></query>",
    )
    .await;
    client
        .send("<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>")
        .await
        .unwrap();
    client.become_available(0).await.unwrap();
    client
}

/// The XML of the next stanza that contains all of `parts`.
pub(crate) async fn stanza_with(client: &mut Client, parts: &[&str]) -> String {
    loop {
        client
            .element()
            .await
            .unwrap_or_else(|error| panic!("{error} while waiting for {parts:?}"));
        let xml = String::from_utf8_lossy(client.raw());
        if parts.iter().all(|part| xml.contains(part)) {
            return xml.into_owned();
        }
    }
}

/// Sends an IQ set to the client's own account.
pub(crate) async fn set(client: &mut Client, payload: &str) {
    let answer = client
        .ask("set", format!("<iq type='set' id='set'>{payload}</iq>"))
        .await;
    assert_eq!(answer.unwrap().attribute("type"), Some("result"));
}

/// Makes Juliet and Romeo subscribe to each other. Returns the NOTIFY that shows her as online.
pub(crate) async fn become_contacts(juliet: &mut Client, proxy: &mut ScriptedSipProxy) -> SipText {
    juliet
        .send(format!("<presence to='{ROMEO}' type='subscribe'/>"))
        .await
        .unwrap();
    show_device(juliet, proxy, "phone").await;
    assert_eq!(proxy.ask(&SipText::subscribe("juliet")).await.status(), 200);
    stanza_with(juliet, &["type='subscribe'", ROMEO]).await;
    juliet
        .send(format!("<presence to='{ROMEO}' type='subscribed'/>"))
        .await
        .unwrap();
    proxy.notified("<basic>open").await
}

/// Accepts the next SUBSCRIBE, and waits until Juliet sees Romeo's `device`.
pub(crate) async fn show_device(juliet: &mut Client, proxy: &mut ScriptedSipProxy, device: &str) {
    let subscribe = proxy.accept("SUBSCRIBE").await;
    assert_eq!(proxy.ask(&subscribe.notify(device)).await.status(), 200);
    stanza_with(juliet, &["<presence", &format!("{ROMEO}/{device}")]).await;
}
