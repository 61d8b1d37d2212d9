//! Gives the development accounts contacts and a room, by sending the stanzas that their clients would send.

use rookery_bench::check::{CheckTlsOptions, LoginCheckCredentials, run_script};

use super::{HOST, USER_NAMES};
use crate::node::ServerNode;

const ROOM: &str = "lobby@conference.localhost";

/// Makes the accounts each other's contacts, and bookmarks a room for them. `accounts` has one `JID password` a line.
pub(super) async fn create(node: &ServerNode, accounts: &str) {
    let Some(&server) = node.listening().starttls.first() else {
        return;
    };
    let security = CheckTlsOptions {
        direct_tls: false,
        ca: Some(node.directory().tls().join("ca.pem").display().to_string()),
    };
    let accounts = accounts.lines().filter_map(|line| line.split_once(' '));
    for (index, (jid, password)) in accounts.enumerate() {
        let user = jid.split('@').next().unwrap_or_default();
        let contacts = USER_NAMES.iter().filter(|name| **name != user);
        let mut stanzas: Vec<String> = contacts.flat_map(|name| add_contact(name)).collect();
        if node.config().muc.domains.is_none() {
            if index == 0 {
                stanzas.extend(create_room(user));
            }
            stanzas.push(bookmark_room(user));
        }
        let account = LoginCheckCredentials {
            user: user.to_owned(),
            domain: HOST.to_owned(),
            password: password.to_owned(),
        };
        match run_script(&account, &security, server, &stanzas).await {
            Ok(errors) if errors.is_empty() => {}
            Ok(errors) => tracing::warn!(
                jid,
                ?errors,
                "development server: some requests to create the sample contacts and rooms were refused"
            ),
            Err(error) => {
                tracing::warn!(jid, %error, "development server: cannot log in to create the sample contacts and rooms");
            }
        }
    }
}

/// Builds the stanzas that add `name` as a contact: they subscribe to its presence, and pre-approve its own
/// subscription request (RFC 6121 §3.4).
fn add_contact(name: &str) -> [String; 3] {
    [
        format!("<presence to='{name}@{HOST}' type='subscribed'/>"),
        format!("<presence to='{name}@{HOST}' type='subscribe'/>"),
        format!(
            "<iq type='set' id='script'><query xmlns='jabber:iq:roster'>\
             <item jid='{name}@{HOST}' name='{name}'/></query></iq>"
        ),
    ]
}

/// Creates a persistent room (XEP-0045 §10.1.3), and posts a first message.
fn create_room(nick: &str) -> [String; 5] {
    let field =
        |name, value| format!("<field var='muc#roomconfig_{name}'><value>{value}</value></field>");
    let fields = field("persistentroom", "1") + &field("roomname", "Lobby");
    [
        format!(
            "<presence to='{ROOM}/{nick}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        ),
        format!(
            "<iq type='set' id='script' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
             <x xmlns='jabber:x:data' type='submit'>{fields}</x></query></iq>"
        ),
        format!(
            "<message type='groupchat' id='subject' to='{ROOM}'><subject>Welcome to Rookery</subject></message>"
        ),
        format!(
            "<message type='groupchat' id='hello' to='{ROOM}'><body>This is your own Rookery server. \
             To chat, log in as the other user in a private browser window.</body></message>"
        ),
        // The response to this ping shows that the room has handled the messages before it.
        format!("<iq type='get' id='script' to='{ROOM}/{nick}'><ping xmlns='urn:xmpp:ping'/></iq>"),
    ]
}

/// Makes clients join the room at login (XEP-0402 §3.3).
fn bookmark_room(nick: &str) -> String {
    format!(
        "<iq type='set' id='script'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
         <publish node='urn:xmpp:bookmarks:1'><item id='{ROOM}'>\
         <conference xmlns='urn:xmpp:bookmarks:1' name='Lobby' autojoin='true'><nick>{nick}</nick></conference>\
         </item></publish></pubsub></iq>"
    )
}
