//! The development server: listens on loopback, creates two accounts with sample data, and prints how to connect.

mod sample_data;

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::net::SocketAddr;

use rookery_admin::Secret;
use rookery_admin::operations::AddUser;

use crate::directory::write_private;
use crate::error::NodeError;
use crate::node::ServerNode;
use rookery_config::LoadedConfig;

const HOST: &str = "localhost";
const USER_NAMES: [&str; 2] = ["alice", "bob"];
/// Length of a generated password; 16 characters hold 80 random bits.
const PASSWORD_LENGTH: usize = 16;
/// The password alphabet, without easily confused characters.
const PASSWORD_ALPHABET: &[u8; 32] = b"abcdefghjkmnpqrstuvwxyz023456789";

/// Whether this is a development server: it has no configuration file, serves `localhost`, and listens on loopback.
pub(crate) fn is_development_server(loaded: &LoadedConfig) -> bool {
    let listener = &loaded.config.listener;
    let mut addresses = listener.c2s.address.iter().chain(&listener.c2s_tls.address);
    let hosts = &loaded.config.host;
    loaded.file.is_none()
        && hosts.iter().all(|host| host.name == HOST)
        && addresses.all(|address| address.ip().is_loopback())
}

/// Creates the accounts at the first start, and prints connection instructions.
pub(crate) async fn welcome(node: &ServerNode) -> Result<(), NodeError> {
    let path = node.directory().development_accounts();
    let accounts = match std::fs::read_to_string(&path) {
        Ok(accounts) => accounts,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let accounts = create_accounts(node).await?;
            write_private(&path, accounts.as_bytes())?;
            Box::pin(sample_data::create(node, &accounts)).await;
            accounts
        }
        Err(source) => return Err(NodeError::File { path, source }),
    };
    let text = instructions(node, &accounts);
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())
        .and_then(|()| out.flush())
        .map_err(NodeError::Output)
}

/// Creates the missing development accounts, and returns one `JID password` line for each.
async fn create_accounts(node: &ServerNode) -> Result<String, NodeError> {
    let mut accounts = String::new();
    for name in USER_NAMES {
        let (jid, password) = (format!("{name}@{HOST}"), password()?);
        let user = AddUser {
            jid: jid.clone(),
            password: Secret(password.clone()),
        };
        match node.operations().call(user).await {
            Ok(_) => writeln!(accounts, "{jid} {password}").unwrap_or_default(),
            Err(error) => tracing::warn!(jid, %error, "cannot create a development account"),
        }
    }
    Ok(accounts)
}

fn password() -> Result<String, NodeError> {
    let mut random = [0; PASSWORD_LENGTH];
    getrandom::fill(&mut random).map_err(NodeError::Randomness)?;
    let letter = |byte: &u8| PASSWORD_ALPHABET.get(usize::from(*byte) % PASSWORD_ALPHABET.len());
    Ok(random
        .iter()
        .filter_map(letter)
        .copied()
        .map(char::from)
        .collect())
}

fn instructions(node: &ServerNode, accounts: &str) -> String {
    let config = node.config();
    let mut text = String::from("\nRookery is ready: a development server on this machine.\n\n");
    let mut line = |name: &str, value: &str| {
        writeln!(text, "  {name:<14}{value}").unwrap_or_default();
    };
    let mut known = accounts
        .lines()
        .filter_map(|account| account.split_once(' '))
        .peekable();
    let first = known.peek().copied();
    for (index, (jid, password)) in known.enumerate() {
        let name = if index == 0 { "accounts" } else { "" };
        line(name, &format!("{jid}   password {password}"));
    }
    let listening = node.listening();
    line("STARTTLS", &addresses(&listening.starttls));
    line("direct TLS", &addresses(&listening.direct));
    if let Some(address) = node.web().and_then(|web| web.plain.first()) {
        line("browser", &format!("http://{address}/"));
    }
    let authority = node.directory().tls().join("ca.pem");
    line(
        "CA",
        &format!(
            "{} (clients have to trust this certificate)",
            authority.display()
        ),
    );
    if let Some(address) = node.ops_addresses().first() {
        line("metrics", &format!("http://{address}/metrics"));
    }
    line("data", &config.data_dir.display().to_string());
    if let (Some((jid, password)), Some(address)) = (first, listening.starttls.first()) {
        let (ca, port) = (authority.display(), address.port());
        let examples = format!(
            "\nFrom another terminal:\n\n  \
             echo hello | SSL_CERT_FILE={ca} go-sendxmpp -u {jid} -p {password} -j {address} bob@{HOST}\n  \
             in profanity: /connect {jid} server {ip} port {port} tls trust\n",
            ip = address.ip(),
        );
        text.push_str(&examples);
    }
    // Print the binary's name as the user typed it, since the binary may not be on the `PATH`.
    let program = std::env::args_os()
        .next()
        .unwrap_or_else(|| "rookery".into());
    let program = program.display();
    let end = format!(
        "\nCtrl-C stops the server. To set up a server for others: {program} config example > rookery.toml\n\n"
    );
    text.push_str(&end);
    text
}

fn addresses(addresses: &[SocketAddr]) -> String {
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    if addresses.is_empty() {
        "off".to_owned()
    } else {
        addresses.join(", ")
    }
}
