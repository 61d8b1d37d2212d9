//! Nothing that the program prints shows a secret, however wrongly the secret was written down.
#![expect(clippy::unwrap_used, reason = "a test may panic")]

use std::process::{Command, Stdio};
use std::time::Duration;

use rookery_testkit::{Authority, Issued, Options, Server};
use tempfile::TempDir;

/// Stands for every secret, and for any part of one.
const MARK: &str = "M4rk3dS3cr3t";
/// The same for secrets that are only digits.
const NUMBER: &str = "7357000042";

/// A folder with a good certificate, and files with secrets in them.
struct Place {
    folder: TempDir,
    issued: Issued,
}

// === impl Place ===

impl Place {
    fn new() -> Self {
        let issued = Authority::new("Test").unwrap().issue("localhost").unwrap();
        let place = Self {
            folder: tempfile::tempdir().unwrap(),
            issued,
        };
        place.write("good.pem", &place.issued.certificate);
        place.write("good.key", &place.issued.key);
        place
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).unwrap();
    }

    /// Everything that a command prints there, and whether it succeeds.
    fn run(&self, arguments: &[&str], variables: &[(&str, &str)]) -> (bool, String) {
        let output = Command::new(env!("CARGO_BIN_EXE_rookery"))
            .args(arguments)
            .envs(variables.iter().copied())
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let said = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(said).unwrap())
    }

    /// Has a configuration checked, and a server started with it, which both have to refuse.
    #[track_caller]
    fn refuses(&self, configuration: &str, variables: &[(&str, &str)]) {
        self.write("rookery.toml", configuration);
        for command in ["check-config", "serve"] {
            let (succeeds, said) = self.run(&[command], variables);
            let about = format!("{configuration}\n{variables:?}");
            assert!(!succeeds && !said.is_empty(), "{about}\nis accepted");
            silent(&said, &about);
        }
    }
}

#[track_caller]
fn silent(said: &str, about: &str) {
    assert!(!shows(said), "{about}\nmakes it say\n{said}");
}

/// Whether a text has a mark in it: as it was, or as a list of its bytes.
fn shows(text: &str) -> bool {
    let bytes: Vec<String> = MARK.bytes().map(|byte| byte.to_string()).collect();
    text.contains(MARK) || text.contains(NUMBER) || text.contains(&bytes.join(", "))
}

/// The ways in which a value is written wrongly that should be a text in quotes.
fn misspelled(key: &str) -> Vec<String> {
    let wrong = |rest: &str| format!("{key}{rest}");
    vec![
        wrong(&format!(" = {MARK}")),
        wrong(&format!(" = {NUMBER}")),
        wrong(&format!(" = -{NUMBER}.5")),
        wrong(&format!(" = \"{MARK}")),
        wrong(&format!(" = {MARK}\"")),
        wrong(&format!(" = \"a\"{MARK}\"")),
        wrong(&format!(" = \"\\{MARK}\"")),
        wrong(&format!(" = \"a\nb{MARK}\"")),
        wrong(&format!(" = '{MARK}")),
        wrong(&format!(" = [\"{MARK}\", 1]")),
        wrong(&format!(" = [[\"{MARK}\"]]")),
        wrong(&format!(" = {{ a = \"{MARK}\" }}")),
        wrong(&format!(" \"{MARK}\"")),
        wrong(&format!(": {MARK}")),
        wrong(&format!("x = \"{MARK}\"")),
        wrong(&format!("\n{MARK}")),
        wrong(&format!(" = \"long enough\"\n{key} = \"{MARK}\"")),
        wrong(&format!(" = \"\"\"{MARK}\"\"\"\"\"\"\"")),
    ]
}

#[test]
fn a_secret_in_the_configuration_is_not_shown_however_it_is_written() {
    let place = Place::new();
    let component = "[[component]]\nname = \"irc.localhost\"\n";
    let token = "[[admin.token]]\nname = \"ops\"\n";
    let redis = "[store.redis]\n";
    for (table, key) in [
        (component, "secret"),
        (token, "sha256"),
        (redis, "password"),
    ] {
        for line in misspelled(key) {
            place.refuses(&format!("{table}{line}\n"), &[]);
        }
    }
    place.refuses(
        &format!("{component}secret = \"{MARK}\"\nsecret_file = \"x\""),
        &[],
    );
    place.refuses(&format!("{token}sha256 = \"{MARK}\""), &[]);
}

#[test]
fn a_password_in_an_address_of_redis_is_not_shown() {
    let place = Place::new();
    for url in [
        format!("redis://user:{MARK}@127.0.0.1"),
        format!("redis://:{MARK}@127.0.0.1:6379/0"),
        format!("redis+tls://user:{MARK}@127.0.0.1"),
        format!("user:{MARK}@127.0.0.1"),
        format!("{MARK}@127.0.0.1:port"),
        format!("redis://127.0.0.1?password={MARK}"),
    ] {
        let list = format!("[store]\nkind = \"redis\"\n[store.redis]\nurls = [\"{url}\"]\n");
        place.refuses(&list, &[]);
        let variables = [("ROOKERY_STORE_REDIS_URLS", url.as_str())];
        place.refuses("", &variables);
    }
    let url = format!("redis://user:{MARK}@127.0.0.1");
    place.refuses(&format!("[store.redis]\nurls = \"{url}\"\n"), &[]);
    place.refuses("", &[("ROOKERY_STORE_KIND", &url)]);
}

#[test]
fn a_secret_in_the_environment_is_not_shown() {
    let place = Place::new();
    for name in [
        "ROOKERY_COMPONENT_SECRET",
        "ROOKERY_STORE_REDIS_PASSWORD",
        "ROOKERY_ADMIN_TOKEN",
        "ROOKERY_TLS_KEY_PASSWORD",
        "ROOKERY_AUTH",
    ] {
        place.refuses("", &[(name, MARK)]);
    }
}

/// What becomes of files on their way. `crates/tls` tries many more forms.
fn broken(secret: &str) -> [String; 5] {
    [
        secret.to_owned(),
        secret.replace("-----\n", ""),
        secret.replace("KEY-----", "KEY"),
        secret.replace("-----END", "END"),
        secret.replace("PRIVATE KEY", "CERTIFICATE"),
    ]
}

#[test]
fn a_file_with_a_secret_is_not_shown_wherever_it_is_named() {
    let place = Place::new();
    let key = format!("-----BEGIN PRIVATE KEY-----\n{MARK}\n{MARK}\n-----END PRIVATE KEY-----\n");
    let redis = "[store]\nkind = \"redis\"\n[store.redis]\nurls = [\"rediss://127.0.0.1:1\"]\n";
    let cluster = format!("[cluster]\nlisten = \"127.0.0.1:0\"\n{redis}[cluster.tls]\n");
    let tls = "certificate = \"CERTIFICATE\"\nkey = \"KEY\"\n";
    let tables = [
        format!("[tls]\n{tls}"),
        format!("[[host]]\nname = \"localhost\"\n[host.tls]\n{tls}"),
        format!("{cluster}{tls}ca = \"good.pem\"\n"),
        format!("{cluster}{tls}ca = \"bad\"\n"),
        format!("[tls]\n{tls}client_ca = \"bad\"\n"),
        format!("[tls]\n{tls}client_ca = \"good.pem\"\nclient_crl = \"bad\"\n"),
    ];
    for broken in broken(&key) {
        place.write("bad", &broken);
        for table in &tables {
            for (certificate, key) in [("good.pem", "bad"), ("bad", "good.key")] {
                let table = table.replace("CERTIFICATE", certificate);
                place.refuses(&table.replace("KEY", key), &[]);
            }
        }
        place.refuses(
            "[[component]]\nname = \"a.b\"\nsecret_file = \"bad/x\"\n",
            &[],
        );
    }
    place.write("rookery.toml", "");
    silent(&place.run(&["user", "import", "bad"], &[]).1, "import");
}

#[test]
fn passwords_of_accounts_are_not_shown() {
    let place = Place::new();
    place.write("rookery.toml", "[auth]\niterations = 4096\n");
    for line in [
        format!("alice@localhost,{MARK}"),
        format!("alice@localhost;{MARK} x"),
        format!("alice@localhost:{MARK} x"),
        format!("\"alice@localhost\",\"{MARK} x\""),
        format!("{MARK} alice@localhost"),
        MARK.to_owned(),
        format!("alice {MARK}"),
        format!("alice@elsewhere.example {MARK}"),
        format!("alice@localhost {MARK}\nalice@localhost {MARK}"),
    ] {
        place.write("accounts", &line);
        silent(&place.run(&["user", "import", "accounts"], &[]).1, &line);
    }
    for arguments in [
        ["user", "add", "alice", "--password", MARK],
        ["user", "add", "bob@localhost", "--pasword", MARK],
        ["user", "password", "nobody@localhost", "--password", MARK],
    ] {
        silent(&place.run(&arguments, &[]).1, &arguments.join(" "));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_does_not_log_what_it_cannot_read() {
    let place = Place::new();
    let path = |name| place.folder.path().join(name).display().to_string();
    let options = Options {
        extra: format!(
            "[tls]\ncertificate = \"{}\"\nkey = \"{}\"\n",
            path("good.pem"),
            path("good.key")
        ),
        ..Options::default()
    };
    let server = Server::start(options).await.unwrap();
    let configuration = server.directory().join("rookery.toml");
    let good = std::fs::read_to_string(&configuration).unwrap();
    let key = format!("-----BEGIN PRIVATE KEY-----\n{MARK}\n-----END PRIVATE KEY-----\n");
    let component = "[[component]]\nname = \"irc.localhost\"\n";
    let lines = misspelled("secret");
    for (count, (line, key)) in lines.iter().zip(broken(&key)).enumerate() {
        place.write("good.key", &key);
        std::fs::write(&configuration, format!("{good}{component}{line}\n")).unwrap();
        server.signal("HUP").unwrap();
        until_logged(&server, "certificates reloaded", count + 1).await;
    }
    let log = server.log();
    assert!(log.contains("cannot reload TLS files"), "{log}");
    assert!(
        log.contains("the changed configuration is rejected"),
        "{log}"
    );
    silent(&log, "a reload");
}

async fn until_logged(server: &Server, words: &str, times: usize) {
    let logged = async {
        while server.log().matches(words).count() < times {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let in_time = tokio::time::timeout(Duration::from_secs(30), logged).await;
    assert!(in_time.is_ok(), "{}", server.log());
}

/// Debug output is what ends in a log when somebody is in a hurry.
#[test]
fn the_configuration_does_not_show_its_secrets_to_programmers() {
    let text = format!("[[component]]\nname = \"irc.localhost\"\nsecret = \"{MARK}\"\n");
    let config = rookery_server::config::parse("rookery.toml", &text, &[]).unwrap();
    silent(&format!("{config:?}"), &text);
}
