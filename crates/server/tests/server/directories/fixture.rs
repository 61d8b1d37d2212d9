//! Servers whose host `localhost` has a directory, and SASL2 logins to them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use rookery_testkit::{Client, Server, ServerOptions};
use sha2::Sha256;

use crate::administration::fixture::{expect, options_with};
use crate::administration::{ask, between};

/// The local account.
pub(crate) const BOT: &str = "alerts";
pub(super) const FAILURES_PER_ADDRESS: usize = 10;

/// A bound session, and the FAST token that its login has earned.
#[derive(Debug)]
pub(crate) struct Login {
    pub(crate) session: Client,
    pub(crate) token: String,
    pub(super) expiry: String,
}

/// A login, or the SASL condition of its failure.
pub(crate) type Attempt = Result<Login, String>;

/// The options of a server whose file ends with the directory `app`.
pub(super) fn options(directory: &str) -> ServerOptions {
    let mut options = options_with(&format!(
        "auth.directory = 'app'\nauth.local_accounts = ['{BOT}']"
    ));
    let auth = format!("[auth]\nfailures_per_address = {FAILURES_PER_ADDRESS}\n");
    let extra = options.extra.replace("[auth]\n", &auth);
    options.extra = format!("{extra}[[directory]]\nname = 'app'\n{directory}\n");
    options.accounts = vec![BOT.to_owned()];
    options
}

pub(super) fn hmac(key: &str, text: &str) -> Vec<u8> {
    let mac = Hmac::<Sha256>::new_from_slice(key.as_bytes()).unwrap();
    mac.chain_update(text).finalize().into_bytes().to_vec()
}

/// Opens an encrypted stream.
pub(super) async fn connect(server: &Server, host: &str) -> Client {
    let trust = server.trust(&[]).unwrap();
    let mut client = Client::connect_tls(server.c2s_tls, &trust, host)
        .await
        .unwrap();
    client.open(host).await.unwrap();
    client
}

/// The mechanisms of RFC 6120 SASL on an encrypted stream.
pub(super) async fn mechanisms(server: &Server, host: &str) -> Vec<String> {
    let client = connect(server, host).await;
    let features = String::from_utf8_lossy(client.raw());
    let (_, rest) = features.split_once("<mechanisms").unwrap();
    let (list, _) = rest.split_once("</mechanisms>").unwrap();
    list.split("<mechanism>")
        .skip(1)
        .map(|it| between(it, "", '<'))
        .collect()
}

pub(super) async fn authenticate(
    server: &Server,
    mechanism: &str,
    response: &[u8],
    more: &str,
) -> Attempt {
    let (mut session, response) = (
        connect(server, "localhost").await,
        STANDARD.encode(response),
    );
    let request = format!(
        "<authenticate xmlns='urn:xmpp:sasl:2' mechanism='{mechanism}'><initial-response>{response}</initial-response>\
         <user-agent id='d4565fa7-4d72-4749-b3d3-740edbf87770'/>\
         <request-token xmlns='urn:xmpp:fast:0' mechanism='HT-SHA-256-NONE'/>{more}</authenticate>"
    );
    session.send(request).await.unwrap();
    let answer = session.element().await.unwrap();
    if answer.name() != "success" {
        return Err(answer.children().next().unwrap().name().to_owned());
    }
    let issued = answer.child("token", "urn:xmpp:fast:0").unwrap();
    let [token, expiry] = ["token", "expiry"].map(|it| issued.attribute(it).unwrap().to_owned());
    expect(&mut session, "features").await;
    session.bind("phone").await.unwrap();
    Ok(Login {
        session,
        token,
        expiry,
    })
}

pub(crate) async fn plain(server: &Server, user: &str, secret: &str) -> Attempt {
    authenticate(
        server,
        "PLAIN",
        format!("\0{user}\0{secret}").as_bytes(),
        "",
    )
    .await
}

pub(crate) async fn fast(server: &Server, user: &str, token: &str) -> Attempt {
    let response = [user.as_bytes(), b"\0", &hmac(token, "Initiator")].concat();
    authenticate(
        server,
        "HT-SHA-256-NONE",
        &response,
        "<fast xmlns='urn:xmpp:fast:0'/>",
    )
    .await
}

/// Logs in with the password, and registers the session `service` for push notifications.
pub(crate) async fn with_push(server: &Server, user: &str, service: &str) -> Login {
    let mut login = plain(server, user, Server::PASSWORD).await.unwrap();
    let enable = format!("<enable xmlns='urn:xmpp:push:0' jid='{service}' node='{user}'/>");
    ask(
        &mut login.session,
        "set",
        &format!("{user}@localhost"),
        &enable,
    )
    .await
    .unwrap();
    login
}

#[track_caller]
pub(super) fn assert_refused(attempt: Attempt, condition: &str) {
    assert_eq!(attempt.err().as_deref(), Some(condition));
}
