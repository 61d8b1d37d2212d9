//! SCRAM exchanges that are valid except for one detail (RFC 5802 §5, §6, RFC 5929, RFC 9266).

use std::error::Error;
use std::net::IpAddr;

use rookery_testkit::Client;
use sha2::{Digest as _, Sha256};

use super::{ActResult, check};
use crate::row::ConnectionStage;
use crate::scram::ScramAttempt;
use crate::servers::TestServers;

const USER: &str = "bound";
const EXPORTER: &str = "p=tls-exporter,,";
const END_POINT: &str = "p=tls-server-end-point,,";

async fn secured(servers: &TestServers, source: IpAddr) -> Result<Client, Box<dyn Error>> {
    Ok(TestServers::negotiate(&servers.server, source, USER, ConnectionStage::Secured).await?)
}

fn exporter(client: &Client) -> Result<[u8; 32], Box<dyn Error>> {
    client.exporter().ok_or_else(|| "no TLS".into())
}

/// Computes `tls-server-end-point` (RFC 5929 §4) with SHA-256, the hash of the certificate's
/// signature.
fn end_point(client: &Client) -> Result<Vec<u8>, Box<dyn Error>> {
    let certificate = client.certificate().ok_or("no certificate")?;
    Ok(Sha256::digest(certificate).to_vec())
}

/// Runs a SCRAM attempt, and checks that its outcome is `wanted`.
async fn expect_outcome(client: &mut Client, attempt: &ScramAttempt, wanted: &str) -> ActResult {
    let verdict = attempt.play(client, USER).await?;
    check(verdict == wanted, format!("{attempt:?}: {verdict}"))
}

/// Control case: valid exchanges succeed without channel binding and with each binding type.
pub(super) async fn what_is_right_in_all_is_accepted(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = secured(servers, source).await?;
    expect_outcome(&mut client, &ScramAttempt::valid("n,,", &[]), "success").await?;
    let mut client = secured(servers, source).await?;
    let bound = ScramAttempt::valid(EXPORTER, &exporter(&client)?);
    expect_outcome(&mut client, &bound, "success").await?;
    let mut client = secured(servers, source).await?;
    let bound = ScramAttempt::valid(END_POINT, &end_point(&client)?);
    expect_outcome(&mut client, &bound, "success").await
}

/// A man in the middle has one TLS connection to each side, and their exporter values differ.
pub(super) async fn a_proof_for_another_connection_is_refused(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let other = exporter(&secured(servers, source).await?)?;
    let mut client = secured(servers, source).await?;
    expect_outcome(
        &mut client,
        &ScramAttempt::valid(EXPORTER, &other),
        "not-authorized",
    )
    .await?;
    let none = ScramAttempt::valid(EXPORTER, &[]);
    expect_outcome(&mut client, &none, "not-authorized").await?;
    let longer = [&exporter(&client)?[..], &[0]].concat();
    let longer = ScramAttempt::valid(EXPORTER, &longer);
    expect_outcome(&mut client, &longer, "not-authorized").await
}

pub(super) async fn a_proof_for_another_certificate_is_refused(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = secured(servers, source).await?;
    let other = Sha256::digest(b"the certificate of somebody in between").to_vec();
    expect_outcome(
        &mut client,
        &ScramAttempt::valid(END_POINT, &other),
        "not-authorized",
    )
    .await?;
    // Send `tls-exporter` data under the name `tls-server-end-point`.
    let swapped = ScramAttempt::valid(END_POINT, &exporter(&client)?);
    expect_outcome(&mut client, &swapped, "not-authorized").await
}

/// The `y` flag claims that the server offered no channel binding. It did, so the mechanism list was tampered with.
pub(super) async fn a_downgrade_is_refused_whatever_is_proved(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = secured(servers, source).await?;
    expect_outcome(
        &mut client,
        &ScramAttempt::valid("y,,", &[]),
        "not-authorized",
    )
    .await?;
    let plus = ScramAttempt {
        mechanism: "SCRAM-SHA-256-PLUS",
        ..ScramAttempt::valid("y,,", &[])
    };
    expect_outcome(&mut client, &plus, "not-authorized").await
}

/// The GS2 header must be the same in both client messages; otherwise one of them was modified.
pub(super) async fn a_header_that_changed_is_refused(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = secured(servers, source).await?;
    let data = exporter(&client)?.to_vec();
    let attempts = [
        ScramAttempt {
            repeated: "y,,",
            ..ScramAttempt::valid("n,,", &[])
        },
        ScramAttempt {
            repeated: EXPORTER,
            data,
            ..ScramAttempt::valid("n,,", &[])
        },
    ];
    for attempt in &attempts {
        expect_outcome(&mut client, attempt, "not-authorized").await?;
    }
    let stripped = ScramAttempt {
        repeated: "n,,",
        ..ScramAttempt::valid(EXPORTER, &[])
    };
    expect_outcome(&mut client, &stripped, "not-authorized").await
}

pub(super) async fn a_nonce_without_the_servers_part_is_refused(
    servers: &TestServers,
    source: IpAddr,
) -> ActResult {
    let mut client = secured(servers, source).await?;
    for nonce in ["rOprNGfwEbeRWgbNEkqO", "another", "x"] {
        let attempt = ScramAttempt {
            nonce: Some(nonce),
            ..ScramAttempt::valid("n,,", &[])
        };
        expect_outcome(&mut client, &attempt, "not-authorized").await?;
    }
    Ok(())
}
