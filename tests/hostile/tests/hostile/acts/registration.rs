//! Mass registration and account takeover attempts on a server with open in-band registration (XEP-0077).

use std::error::Error;
use std::net::IpAddr;

use rookery_testkit::{Client, Server};

use super::logins::{begin, secured};
use super::{ActResult, check};
use crate::servers::{self, TestServers};

/// The `accounts_per_address` limit of the `low_limits` server.
const ACCOUNTS: usize = 2;
/// Number of usernames that one IP address may try for each account that it is allowed to register.
const TRIES: usize = 10;

/// Sends a `jabber:iq:register` set. Returns `result`, or the error condition.
async fn ask(client: &mut Client, inside: &str) -> Result<String, Box<dyn Error>> {
    let request =
        format!("<iq type='set' id='r'><query xmlns='jabber:iq:register'>{inside}</query></iq>");
    let answer = client.ask("r", request).await?;
    let Some(error) = answer.child("error", "jabber:client") else {
        return Ok("result".to_owned());
    };
    let condition = error
        .children()
        .next()
        .ok_or("an error without condition")?;
    Ok(condition.name().to_owned())
}

async fn register(client: &mut Client, name: &str) -> Result<String, Box<dyn Error>> {
    let inside = format!("<username>{name}</username><password>pencil</password>");
    ask(client, &inside).await
}

/// Whether a login with this password succeeds.
async fn is_right(
    servers: &TestServers,
    source: IpAddr,
    user: &str,
    password: &str,
) -> Result<bool, Box<dyn Error>> {
    let mut client = secured(&servers.low_limits, source).await?;
    let (name, _) = begin(&mut client, "PLAIN", &format!("\0{user}\0{password}")).await?;
    Ok(name == "success")
}

/// The per-address limit holds across usernames and connections, and does not affect other addresses.
pub(super) async fn an_address_makes_so_many_accounts(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = secured(&servers.low_limits, source).await?;
    for number in 0..ACCOUNTS {
        let outcome = register(&mut client, &format!("newcomer{number}")).await?;
        check(outcome == "result", outcome)?;
    }
    for _ in 0..2 {
        let outcome = register(&mut client, "onemore").await?;
        check(outcome == "resource-constraint", outcome)?;
        client = secured(&servers.low_limits, source).await?;
    }
    check(
        !is_right(servers, source, "onemore", "pencil").await?,
        "an account was created beyond the limit",
    )?;
    check(
        is_right(servers, source, "newcomer0", "pencil").await?,
        "a registered account cannot log in",
    )?;
    let mut other = secured(&servers.low_limits, servers::source(97, 1)).await?;
    let outcome = register(&mut other, "another").await?;
    check(outcome == "result", outcome)
}

/// Probing for existing usernames is rate-limited.
pub(super) async fn names_are_tried_only_so_often(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = secured(&servers.low_limits, source).await?;
    for _ in 0..ACCOUNTS * TRIES {
        let outcome = register(&mut client, "known").await?;
        check(outcome == "conflict", outcome)?;
    }
    let mut other = secured(&servers.low_limits, source).await?;
    for client in [&mut client, &mut other] {
        for name in ["known", "nobody-of-that-name"] {
            let outcome = register(client, name).await?;
            check(
                outcome == "resource-constraint",
                format!("{name}: {outcome}"),
            )?;
        }
    }
    Ok(())
}

/// An unauthenticated client can neither change a password nor remove an account.
pub(super) async fn nobody_touches_an_account_before_login(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = secured(&servers.low_limits, source).await?;
    let form = "<x xmlns='jabber:x:data' type='submit'>\
                <field var='FORM_TYPE'><value>jabber:iq:register:changepassword</value></field>\
                <field var='username'><value>known</value></field>\
                <field var='old_password'><value>x</value></field>\
                <field var='password'><value>pencil</value></field></x>";
    for (inside, wanted) in [
        (
            "<username>known</username><password>pencil</password>",
            "conflict",
        ),
        (form, "conflict"),
        ("<remove/>", "unexpected-request"),
        ("<remove/><username>known</username>", "bad-request"),
    ] {
        let outcome = ask(&mut client, inside).await?;
        check(outcome == wanted, format!("{inside}: {outcome}"))?;
    }
    // The password change must also fail if the client spoofs the account's JID in `from`.
    client
        .send(
            "<iq type='set' id='r' from='known@localhost'><query xmlns='jabber:iq:register'>\
             <username>known</username><password>pencil</password></query></iq>",
        )
        .await?;
    let answer = client.element().await?;
    check(
        answer.attribute("type") == Some("error"),
        format!("spoofed sender: {answer:?}"),
    )?;
    check(
        !is_right(servers, source, "known", "pencil").await?,
        "the password was changed",
    )?;
    check(
        is_right(servers, source, "known", Server::PASSWORD).await?,
        "the old password is gone",
    )
}

/// An authenticated user can neither register a second account nor modify another user's account.
pub(super) async fn nobody_touches_the_account_of_another(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = super::bound(&servers.low_limits, source, "patient").await?;
    let outcome = register(&mut client, "known").await?;
    check(outcome == "not-acceptable", outcome)?;
    let outcome = register(&mut client, "second").await?;
    check(outcome == "not-acceptable", outcome)?;
    for inside in [
        "<username>known</username><password>pencil</password>",
        "<remove/>",
    ] {
        let request = format!(
            "<iq type='set' id='r' to='known@localhost'>\
             <query xmlns='jabber:iq:register'>{inside}</query></iq>"
        );
        let answer = client.ask("r", request).await?;
        check(
            super::has_error(&answer, "service-unavailable"),
            format!("{answer:?}"),
        )?;
    }
    check(
        is_right(servers, source, "known", Server::PASSWORD).await?,
        "another user's account was modified",
    )
}
