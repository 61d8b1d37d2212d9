//! Runs the test scripts that mimic real clients (`client_*`) against Prosody, and compares the mismatches with the
//! known ones in `prosody.tsv`.
#![expect(clippy::print_stdout, reason = "prints the differences")]

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use rookery_conformance::{Endpoint, Scene, SceneRunner, SceneSuite};
use rookery_testkit::{Server, TestCertificateAuthority, free_address};
use tokio::net::TcpStream;

/// Table of the known differences from Prosody. Its columns are scene, stanza, verdict (`theirs` if the cause is in
/// Prosody, `choice` if Rookery differs on purpose) and reason.
const KNOWN: &str = include_str!("prosody.tsv");

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A running Prosody, killed when dropped.
struct Prosody(Child);

impl Drop for Prosody {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn suffix(number: usize) -> String {
    format!("-s{number:03}")
}

fn write_accounts(folder: &Path, scenes: &[Scene]) -> std::io::Result<()> {
    let accounts = folder.join("data/localhost/accounts");
    fs::create_dir_all(&accounts)?;
    let account = format!("return {{ password = {:?} }};", Server::PASSWORD);
    for (number, scene) in scenes.iter().enumerate() {
        for local in &scene.accounts {
            let name = format!("{local}{}", suffix(number)).replace('-', "%2d");
            fs::write(accounts.join(name + ".dat"), &account)?;
        }
    }
    Ok(())
}

async fn start(
    folder: &Path,
    authority: &TestCertificateAuthority,
) -> Result<(Prosody, Endpoint), Box<dyn Error>> {
    let issued = authority.issue("localhost")?;
    fs::write(folder.join("localhost.crt"), issued.certificate)?;
    fs::write(folder.join("localhost.key"), issued.key)?;
    let (c2s, c2s_tls) = (free_address()?, free_address()?);
    let config = format!(
        "data_path = '{folder}/data'; certificates = '{folder}'; log = '{folder}/log'\n\
         c2s_ports = {{ {} }}; c2s_direct_tls_ports = {{ {} }}\n{}",
        c2s.port(),
        c2s_tls.port(),
        include_str!("prosody.cfg.lua"),
        folder = folder.display(),
    );
    let path = folder.join("prosody.cfg.lua");
    fs::write(&path, config)?;
    let mut command = Command::new("prosody");
    command
        .args(["-F", "--config"])
        .arg(path)
        .stdout(Stdio::null());
    let prosody = Prosody(command.spawn()?);
    let listening = async {
        while TcpStream::connect(c2s).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let started = tokio::time::timeout(START_TIMEOUT, listening).await;
    started.map_err(|_| "Prosody does not open its port")?;
    let authority = authority.pem().into_bytes();
    Ok((
        prosody,
        Endpoint {
            c2s,
            c2s_tls,
            authority,
        },
    ))
}

/// Parses `prosody.tsv` into a map from scene and stanza to the explanation of the known difference.
fn known() -> Result<BTreeMap<(String, String), String>, String> {
    let row = |line: &str| match line.split('\t').collect::<Vec<_>>()[..] {
        [scene, key, verdict @ ("theirs" | "choice"), reason] => Ok((
            (scene.to_owned(), key.to_owned()),
            format!("{verdict}: {reason}"),
        )),
        _ => Err(format!("prosody.tsv: cannot read {line:?}")),
    };
    KNOWN
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(row)
        .collect()
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenes");
    let mut scenes = SceneSuite::find(&folder, &[])?.into_scenes();
    scenes.retain(|scene| scene.name.starts_with("client_"));
    let (folder, authority) = (
        tempfile::tempdir()?,
        TestCertificateAuthority::new("Verona")?,
    );
    write_accounts(folder.path(), &scenes)?;
    let (_prosody, endpoint) = start(folder.path(), &authority).await?;
    let (known, trust) = (known()?, authority.trust(&[])?);
    let (mut unseen, mut unexplained) = (known.clone(), 0);
    for (number, scene) in scenes.iter().enumerate() {
        let mut runner = SceneRunner::new(&endpoint, &trust, &scene.accounts, &suffix(number));
        let (name, compared) = (&scene.name, runner.compare(scene).await);
        for difference in compared.map_err(|failure| format!("{name}: {failure}"))? {
            let place = format!("{name}:{} ({})", difference.line, difference.key);
            let key = (name.clone(), difference.key);
            unseen.remove(&key);
            if let Some(verdict) = known.get(&key) {
                println!("{place} {verdict}");
            } else {
                println!(
                    "{place} UNEXPLAINED\n{}",
                    runner.restore(&difference.details)
                );
                unexplained += 1;
            }
        }
    }
    for (scene, key) in unseen.keys() {
        println!("{scene} ({key}) is listed in prosody.tsv, but does not differ");
    }
    Ok(ExitCode::from(u8::from(
        unexplained > 0 || !unseen.is_empty(),
    )))
}
