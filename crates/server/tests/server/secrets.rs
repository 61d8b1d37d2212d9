//! Tests that no output of the binary contains a secret, even if the secret is malformed or misplaced.

use std::process::{Command, Stdio};
use std::time::Duration;

use rookery_testkit::{CertificateAndKey, Server, ServerOptions, TestCertificateAuthority};
use tempfile::TempDir;

/// Marker that stands for any secret or part of a secret.
const SECRET: &str = "M4rk3dS3cr3t";
/// Marker for numeric secrets.
const NUMERIC_SECRET: &str = "7357000042";

/// A directory with a valid certificate, and files that contain secrets.
struct SecretsDir {
    folder: TempDir,
    issued: CertificateAndKey,
}

// === impl SecretsDir ===

impl SecretsDir {
    fn new() -> Self {
        let issued = TestCertificateAuthority::new("Test")
            .unwrap()
            .issue("localhost")
            .unwrap();
        let workdir = Self {
            folder: tempfile::tempdir().unwrap(),
            issued,
        };
        workdir.write("good.pem", &workdir.issued.certificate);
        workdir.write("good.key", &workdir.issued.key);
        workdir
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).unwrap();
    }

    /// Runs a command in the directory and returns whether it succeeded, and its output.
    fn run(&self, arguments: &[&str], variables: &[(&str, &str)]) -> (bool, String) {
        let output = Command::new(env!("CARGO_BIN_EXE_rookery"))
            .args(arguments)
            .envs(variables.iter().copied())
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let printed = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(printed).unwrap())
    }

    /// Asserts that `check-config` and `serve` both reject the configuration without printing a secret.
    #[track_caller]
    fn refuses(&self, configuration: &str, variables: &[(&str, &str)]) {
        self.write("rookery.toml", configuration);
        for command in ["check-config", "serve"] {
            let (succeeds, printed) = self.run(&[command], variables);
            let about = format!("{configuration}\n{variables:?}");
            assert!(!succeeds && !printed.is_empty(), "{about}\nis accepted");
            assert_no_secret(&printed, &about);
        }
    }
}

#[track_caller]
fn assert_no_secret(printed: &str, about: &str) {
    assert!(
        !contains_secret(printed),
        "{about}\nleaks a secret in\n{printed}"
    );
}

/// Whether a text contains a marker, literally or as a list of bytes.
fn contains_secret(text: &str) -> bool {
    let bytes: Vec<String> = SECRET.bytes().map(|byte| byte.to_string()).collect();
    text.contains(SECRET) || text.contains(NUMERIC_SECRET) || text.contains(&bytes.join(", "))
}

/// Malformed TOML lines for a key whose value should be a quoted string.
fn malformed_lines(key: &str) -> Vec<String> {
    let wrong = |rest: &str| format!("{key}{rest}");
    vec![
        wrong(&format!(" = {SECRET}")),
        wrong(&format!(" = {NUMERIC_SECRET}")),
        wrong(&format!(" = -{NUMERIC_SECRET}.5")),
        wrong(&format!(" = \"{SECRET}")),
        wrong(&format!(" = {SECRET}\"")),
        wrong(&format!(" = \"a\"{SECRET}\"")),
        wrong(&format!(" = \"\\{SECRET}\"")),
        wrong(&format!(" = \"a\nb{SECRET}\"")),
        wrong(&format!(" = '{SECRET}")),
        wrong(&format!(" = [\"{SECRET}\", 1]")),
        wrong(&format!(" = [[\"{SECRET}\"]]")),
        wrong(&format!(" = {{ a = \"{SECRET}\" }}")),
        wrong(&format!(" \"{SECRET}\"")),
        wrong(&format!(": {SECRET}")),
        wrong(&format!("x = \"{SECRET}\"")),
        wrong(&format!("\n{SECRET}")),
        wrong(&format!(" = \"long enough\"\n{key} = \"{SECRET}\"")),
        wrong(&format!(" = \"\"\"{SECRET}\"\"\"\"\"\"\"")),
    ]
}

#[test]
fn a_secret_in_the_configuration_is_not_shown_however_it_is_written() {
    let workdir = SecretsDir::new();
    let component = "[[component]]\nname = \"irc.localhost\"\n";
    let token = "[[admin.token]]\nname = \"ops\"\n";
    let redis = "[store.redis]\n";
    for (table, key) in [
        (component, "secret"),
        (token, "sha256"),
        (redis, "password"),
    ] {
        for line in malformed_lines(key) {
            workdir.refuses(&format!("{table}{line}\n"), &[]);
        }
    }
    workdir.refuses(
        &format!("{component}secret = \"{SECRET}\"\nsecret_file = \"x\""),
        &[],
    );
    workdir.refuses(&format!("{token}sha256 = \"{SECRET}\""), &[]);
}

#[test]
fn a_password_in_a_redis_url_is_not_shown() {
    let workdir = SecretsDir::new();
    for url in [
        format!("redis://user:{SECRET}@127.0.0.1"),
        format!("redis://:{SECRET}@127.0.0.1:6379/0"),
        format!("redis+tls://user:{SECRET}@127.0.0.1"),
        format!("user:{SECRET}@127.0.0.1"),
        format!("{SECRET}@127.0.0.1:port"),
        format!("redis://127.0.0.1?password={SECRET}"),
    ] {
        let list = format!("[store]\nkind = \"redis\"\n[store.redis]\nurls = [\"{url}\"]\n");
        workdir.refuses(&list, &[]);
        let variables = [("ROOKERY_STORE_REDIS_URLS", url.as_str())];
        workdir.refuses("", &variables);
    }
    let url = format!("redis://user:{SECRET}@127.0.0.1");
    workdir.refuses(&format!("[store.redis]\nurls = \"{url}\"\n"), &[]);
    workdir.refuses("", &[("ROOKERY_STORE_KIND", &url)]);
}

#[test]
fn a_password_in_a_postgresql_url_is_not_shown() {
    let workdir = SecretsDir::new();
    for url in [
        format!("postgresql://user:{SECRET}@127.0.0.1/db"),
        format!("postgresql://user:{SECRET}/?@127.0.0.1/db"),
        format!("postgresql://127.0.0.1/db?password={SECRET}"),
        format!("host=127.0.0.1 password={SECRET}"),
    ] {
        workdir.refuses(&format!("[store.postgres]\nurl = \"{url}\"\n"), &[]);
        workdir.refuses("", &[("ROOKERY_STORE_POSTGRES_URL", url.as_str())]);
    }
}

#[test]
fn a_secret_in_the_environment_is_not_shown() {
    let workdir = SecretsDir::new();
    for name in [
        "ROOKERY_COMPONENT_SECRET",
        "ROOKERY_STORE_REDIS_PASSWORD",
        "ROOKERY_ADMIN_TOKEN",
        "ROOKERY_TLS_KEY_PASSWORD",
        "ROOKERY_AUTH",
    ] {
        workdir.refuses("", &[(name, SECRET)]);
    }
}

/// Typical corruptions of a PEM file. `crates/foundation/tls` tests many more.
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
fn the_content_of_a_secret_file_is_never_shown() {
    let workdir = SecretsDir::new();
    let key =
        format!("-----BEGIN PRIVATE KEY-----\n{SECRET}\n{SECRET}\n-----END PRIVATE KEY-----\n");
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
        workdir.write("bad", &broken);
        for table in &tables {
            for (certificate, key) in [("good.pem", "bad"), ("bad", "good.key")] {
                let table = table.replace("CERTIFICATE", certificate);
                workdir.refuses(&table.replace("KEY", key), &[]);
            }
        }
        workdir.refuses(
            "[[component]]\nname = \"a.b\"\nsecret_file = \"bad/x\"\n",
            &[],
        );
    }
    workdir.write("rookery.toml", "");
    assert_no_secret(&workdir.run(&["user", "import", "bad"], &[]).1, "import");
}

#[test]
fn passwords_of_accounts_are_not_shown() {
    let workdir = SecretsDir::new();
    workdir.write("rookery.toml", "[auth]\niterations = 4096\n");
    for line in [
        format!("alice@localhost,{SECRET}"),
        format!("alice@localhost;{SECRET} x"),
        format!("alice@localhost:{SECRET} x"),
        format!("\"alice@localhost\",\"{SECRET} x\""),
        format!("{SECRET} alice@localhost"),
        SECRET.to_owned(),
        format!("alice {SECRET}"),
        format!("alice@elsewhere.example {SECRET}"),
        format!("alice@localhost {SECRET}\nalice@localhost {SECRET}"),
    ] {
        workdir.write("accounts", &line);
        assert_no_secret(&workdir.run(&["user", "import", "accounts"], &[]).1, &line);
    }
    for arguments in [
        ["user", "add", "alice", "--password", SECRET],
        ["user", "add", "bob@localhost", "--pasword", SECRET],
        ["user", "password", "nobody@localhost", "--password", SECRET],
    ] {
        assert_no_secret(&workdir.run(&arguments, &[]).1, &arguments.join(" "));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_reload_logs_no_secrets() {
    let workdir = SecretsDir::new();
    let path = |name| workdir.folder.path().join(name).display().to_string();
    let options = ServerOptions {
        extra: format!(
            "[tls]\ncertificate = \"{}\"\nkey = \"{}\"\n",
            path("good.pem"),
            path("good.key")
        ),
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let configuration = server.directory().join("rookery.toml");
    let good = std::fs::read_to_string(&configuration).unwrap();
    let key = format!("-----BEGIN PRIVATE KEY-----\n{SECRET}\n-----END PRIVATE KEY-----\n");
    let component = "[[component]]\nname = \"irc.localhost\"\n";
    let lines = malformed_lines("secret");
    for (count, (line, key)) in lines.iter().zip(broken(&key)).enumerate() {
        workdir.write("good.key", &key);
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
    assert_no_secret(&log, "a reload");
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

/// `Debug` output can easily end up in a log.
#[test]
fn debug_output_of_the_configuration_hides_secrets() {
    let text = format!("[[component]]\nname = \"irc.localhost\"\nsecret = \"{SECRET}\"\n");
    let config = rookery_config::parse("rookery.toml", &text, &[]).unwrap();
    assert_no_secret(&format!("{config:?}"), &text);
}
