//! Tests of the output and exit codes of the `rookery` command without a running server.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rookery_stanza::BareJid;
use rookery_storage::message_log::MessageLog;
use rookery_storage_embedded::{EmbeddedMessageLog, MessageLogConfig};
use tempfile::TempDir;

/// A temporary working directory with a configuration file.
struct WorkDir(TempDir);

impl WorkDir {
    fn new(configuration: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("rookery.toml"), configuration).unwrap();
        Self(directory)
    }

    fn with_fast_hashing() -> Self {
        Self::new("[auth]\niterations = 4096\n")
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rookery"));
        command
            .args(arguments)
            .current_dir(self.path())
            .stdin(Stdio::null());
        command
    }

    fn run(&self, arguments: &[&str]) -> CommandResult {
        self.command(arguments).output().unwrap().into()
    }

    fn run_with_input(&self, arguments: &[&str], input: &str) -> CommandResult {
        let mut command = self.command(arguments);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        child.wait_with_output().unwrap().into()
    }
}

/// Exit code and output of a command.
#[derive(Debug)]
struct CommandResult {
    code: i32,
    out: String,
    err: String,
}

impl From<Output> for CommandResult {
    fn from(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self {
            code: output.status.code().unwrap(),
            out: text(output.stdout),
            err: text(output.stderr),
        }
    }
}

impl CommandResult {
    #[track_caller]
    fn done(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.out
    }

    #[track_caller]
    fn failed(self, code: i32) -> String {
        assert_eq!(self.code, code, "{self:?}");
        assert!(!self.err.is_empty(), "a failure prints a reason: {self:?}");
        self.err
    }
}

#[test]
fn generated_documents_match_the_command_output() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let list = std::fs::read_to_string(repository.join("docs/generated.toml")).unwrap();
    let list: BTreeMap<String, String> = toml::from_str(&list).unwrap();
    for (path, command) in list {
        let arguments: Vec<&str> = command.split_whitespace().skip(1).collect();
        let printed = WorkDir::new("").run(&arguments);
        assert_eq!(printed.code, 0, "{command}: {}", printed.err);
        let stored = std::fs::read_to_string(repository.join(&path)).unwrap();
        let stale = stored
            .lines()
            .zip(printed.out.lines())
            .find(|(old, new)| old != new);
        assert_eq!(stale, None, "{path}: run cargo xtask docs");
        assert!(stored == printed.out, "{path}: run cargo xtask docs");
    }
}

#[test]
fn check_config_accepts_a_valid_configuration() {
    let workdir = WorkDir::new("[[host]]\nname = \"example.org\"\n");
    let out = workdir.run(&["check-config", "rookery.toml"]).done();
    assert_eq!(out, "rookery.toml: all is well\n");
}

#[test]
fn check_config_reports_all_errors_with_exit_code_2() {
    let workdir = WorkDir::new("[listener.c2s]\nadress = []\n[log]\nlevel = 1\n");
    let err = workdir.run(&["check-config", "rookery.toml"]).failed(2);
    assert_eq!(
        err,
        "rookery: rookery.toml:2: listener.c2s.adress: unknown key; did you mean \"address\"?\n\
         rookery: rookery.toml:4: log.level: expected text in quotes, found the number 1\n"
    );
    // The server also refuses to start with this configuration.
    assert_eq!(workdir.run(&["serve"]).failed(2), err);
    assert_eq!(workdir.run(&[]).failed(2), err);
}

#[test]
fn check_config_checks_certificate_files() {
    let workdir = WorkDir::new("[tls]\ncertificate = \"none.pem\"\nkey = \"none.key\"\n");
    let err = workdir.run(&["check-config", "rookery.toml"]).failed(2);
    assert!(err.contains("none.pem"), "{err}");
}

#[test]
fn check_config_checks_the_tracing_headers_file() {
    let workdir = WorkDir::new("[tracing]\nenabled = true\nheaders_file = \"none\"\n");
    let err = workdir.run(&["check-config", "rookery.toml"]).failed(2);
    assert!(err.contains("tracing.headers_file: none"), "{err}");
}

#[test]
fn a_missing_configuration_file_is_named_in_the_error() {
    let workdir = WorkDir::new("");
    let err = workdir
        .run(&["--config", "nowhere.toml", "user", "list"])
        .failed(2);
    assert!(err.contains("nowhere.toml"), "{err}");
}

#[test]
fn a_backup_without_a_file_or_a_store_fails() {
    let workdir = WorkDir(tempfile::tempdir().unwrap());
    // On a machine with the Debian package, this keeps the command from the installed server.
    let data = workdir.path().join("rookery-data");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("admin.sock"), "").unwrap();
    let err = workdir.run(&["backup", "create", "backup"]).failed(1);
    assert!(
        err.contains("nothing was ever stored") && err.contains("--config"),
        "{err}"
    );
    assert_eq!(std::fs::read_dir(&data).unwrap().count(), 1);
    assert!(!workdir.path().join("backup").exists());
}

#[test]
fn a_wrong_command_line_ends_with_exit_code_2() {
    let workdir = WorkDir::new("");
    let err = workdir.run(&["sreve"]).failed(2);
    assert!(err.contains("serve"), "{err}");
}

#[test]
fn the_help_documents_the_exit_codes() {
    let out = WorkDir::new("").run(&["--help"]).done();
    for code in 0..=5 {
        assert!(out.contains(&format!("\n  {code}  ")), "{out}");
    }
}

#[test]
fn the_version_includes_revision_and_compiler() {
    let out = WorkDir::new("").run(&["version"]).done();
    let version = concat!("rookery ", env!("CARGO_PKG_VERSION"), " (revision ");
    assert!(out.starts_with(version) && out.contains("rustc"), "{out}");
}

#[test]
fn the_example_configuration_is_valid() {
    let workdir = WorkDir::new("");
    let example = workdir.run(&["config", "example"]).done();
    std::fs::write(workdir.path().join("example.toml"), example).unwrap();
    workdir.run(&["check-config", "example.toml"]).done();
}

#[test]
fn printing_documents_creates_no_files() {
    let workdir = WorkDir::new("");
    let standards = workdir.run(&["docs", "support"]).done();
    assert!(standards.contains("RFC 6120"), "{standards}");
    assert!(
        workdir
            .run(&["docs", "doap"])
            .done()
            .contains("SupportedXep")
    );
    let metrics = workdir.run(&["metrics", "list", "--format", "json"]).done();
    assert!(metrics.contains("\"name\": \"rookery_ready\""), "{metrics}");
    let reference = workdir.run(&["metrics", "reference"]).done();
    for line in metrics
        .lines()
        .filter_map(|line| line.trim().strip_prefix("\"name\": \""))
    {
        let name = line.trim_end_matches("\",");
        assert!(reference.contains(&format!("| `{name}` |")), "{name}");
    }
    let left = std::fs::read_dir(workdir.path()).unwrap().count();
    assert_eq!(left, 1, "only the configuration is there");
}

#[test]
fn user_commands_work_without_a_running_server() {
    let workdir = WorkDir::with_fast_hashing();
    let add = ["user", "add", "alice@localhost", "--password", "one"];
    assert_eq!(workdir.run(&add).done(), "alice@localhost created\n");
    assert!(workdir.run(&add).failed(3).contains("exists already"));
    workdir
        .run_with_input(&["user", "add", "bob@localhost"], "two\n")
        .done();
    assert_eq!(
        workdir.run(&["user", "list"]).done(),
        "alice@localhost\nbob@localhost\n"
    );
    workdir.run(&["user", "exists", "bob@localhost"]).done();
    workdir
        .run(&["user", "password", "bob@localhost", "--password", "three"])
        .done();
    workdir.run(&["user", "delete", "bob@localhost"]).done();
    assert!(
        workdir
            .run(&["user", "exists", "bob@localhost"])
            .failed(3)
            .contains("no account")
    );
    assert_eq!(
        workdir.run(&["user", "list", "localhost"]).done(),
        "alice@localhost\n"
    );
}

#[test]
fn invalid_accounts_are_refused_with_exit_code_3() {
    let workdir = WorkDir::with_fast_hashing();
    let add = |jid| workdir.run(&["user", "add", jid, "--password", "one"]);
    assert!(add("alice").failed(3).contains("no localpart"));
    assert!(
        add("alice@elsewhere.example")
            .failed(3)
            .contains("add it to the configuration")
    );
    assert!(
        add("a b@localhost")
            .failed(3)
            .contains("invalid account JID")
    );
    assert!(
        workdir
            .run(&["user", "list", "elsewhere.example"])
            .failed(3)
            .contains("not served")
    );
    assert!(
        workdir
            .run(&["user", "delete", "nobody@localhost"])
            .failed(3)
            .contains("no such")
    );
    let err = workdir.run(&["user", "add", "alice@localhost"]).failed(2);
    assert!(err.contains("--password"), "{err}");
}

#[test]
fn an_import_names_the_lines_that_it_refuses() {
    let workdir = WorkDir::with_fast_hashing();
    let lines = "# accounts\n\nalice@localhost one\nbob\ncarol@localhost\nbob@localhost  t w o\n\
                 alice@localhost again\n";
    let ended = workdir.run_with_input(&["user", "import", "-"], lines);
    assert_eq!(ended.out, "accounts made: 2; lines refused: 3\n");
    let err = ended.failed(5);
    for line in ["line 4: ", "line 5: ", "line 7: alice@localhost: "] {
        assert!(err.contains(line), "{err}");
    }
    assert_eq!(
        workdir.run(&["user", "list"]).done(),
        "alice@localhost\nbob@localhost\n"
    );
    let all_refused = workdir.run_with_input(&["user", "import", "-"], "alice@localhost one\n");
    all_refused.failed(3);
    assert!(
        workdir
            .run(&["user", "import", "nowhere"])
            .failed(1)
            .contains("nowhere")
    );
}

#[test]
fn two_thousand_accounts_are_imported_in_one_go() {
    let workdir = WorkDir::with_fast_hashing();
    let mut lines = String::new();
    for number in 0..2000 {
        writeln!(lines, "user{number:04}@localhost secret-{number}").unwrap();
    }
    std::fs::write(workdir.path().join("accounts"), lines).unwrap();
    let out = workdir.run(&["user", "import", "accounts"]).done();
    assert_eq!(out, "accounts made: 2000; lines refused: 0\n");
    let list = workdir.run(&["user", "list"]).done();
    assert_eq!(list.lines().count(), 2000);
    assert_eq!(list.lines().next_back(), Some("user1999@localhost"));
}

#[test]
fn an_address_in_use_is_reported_with_its_setting() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let workdir = WorkDir::new(&format!("[listener.c2s]\naddress = [\"{address}\"]\n"));
    let err = workdir.run(&["serve"]).failed(1);
    let expected = format!("rookery: listener.c2s.address: {address} is in use by another process");
    let Some(line) = err.lines().next_back() else {
        panic!("{err}")
    };
    assert!(line.starts_with(&expected), "{err}");
}

#[test]
fn a_data_directory_that_cannot_be_used_is_named() {
    let workdir = WorkDir::new("data_dir = \"rookery.toml/data\"\n");
    let err = workdir.run(&["user", "list"]).failed(1);
    assert!(err.contains("data_dir: rookery.toml/data"), "{err}");
}

#[test]
fn a_damaged_message_log_is_found_and_repaired() {
    let workdir = WorkDir::with_fast_hashing();
    let err = workdir.run(&["log", "check"]).failed(2);
    assert!(err.contains("no message log in rookery-data"), "{err}");
    assert!(!workdir.path().join("rookery-data").exists());
    // Erase an account's messages only to get a record into the message log, which the test then corrupts.
    let romeo = "romeo@localhost";
    workdir
        .run(&["user", "add", "juliet@localhost", "--password", "secret"])
        .done();
    erase(&workdir.path().join("rookery-data/messages"), romeo);
    workdir.run(&["log", "check"]).done();

    let file = workdir
        .path()
        .join("rookery-data/messages/messages-0000000001.log");
    let mut bytes = std::fs::read(&file).unwrap();
    let name = bytes
        .windows(romeo.len())
        .position(|some| some == romeo.as_bytes());
    bytes[name.unwrap()] = b'x';
    std::fs::write(&file, bytes).unwrap();

    let err = workdir.run(&["log", "check"]).failed(3);
    assert!(err.contains("rookery log repair"), "{err}");
    let out = workdir.run(&["log", "repair"]).done();
    assert!(
        out.contains("messages-0000000001.log") && out.contains("from byte 16 on cannot be read"),
        "{out}"
    );
    assert!(file.with_extension("log.damaged").exists());
    workdir.run(&["log", "check"]).done();
    workdir
        .run(&["user", "add", romeo, "--password", "secret"])
        .done();
}

fn erase(folder: &Path, account: &str) {
    std::fs::create_dir_all(folder).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    runtime.block_on(async {
        let registry = rookery_telemetry::MetricRegistry::new();
        let log =
            EmbeddedMessageLog::open(folder, &MessageLogConfig::default(), &registry).unwrap();
        log.erase(&BareJid::parse(account).unwrap()).await.unwrap();
        log.close().await;
    });
}

#[test]
fn a_file_names_the_same_store_in_every_directory() {
    let (server, elsewhere) = (WorkDir::with_fast_hashing(), WorkDir::with_fast_hashing());
    let file = server.path().join("rookery.toml");
    let add = |user| {
        let file = file.to_str().unwrap();
        elsewhere.run(&[
            "--config",
            file,
            "user",
            "add",
            user,
            "--password",
            "a long secret",
        ])
    };
    assert_eq!(add("alice@localhost").code, 0);
    assert!(server.run(&["user", "list"]).out.contains("alice"));
    assert!(!elsewhere.path().join("rookery-data").exists());

    // A server may have kept its data in the working directory.
    elsewhere.run(&[
        "user",
        "add",
        "carol@localhost",
        "--password",
        "a long secret",
    ]);
    let refused = add("bob@localhost");
    assert!(
        refused.code == 2 && refused.err.contains("absolute path"),
        "{refused:?}"
    );
    assert!(!server.run(&["user", "list"]).out.contains("bob"));
}

#[test]
fn a_command_creates_no_store_where_nothing_names_a_server() {
    let empty = WorkDir(tempfile::tempdir().unwrap());
    // On a machine with the Debian package, these reach the installed server, and change nothing.
    for line in ["user list", "token list", "backup restore missing"] {
        let result = empty.run(&line.split(' ').collect::<Vec<_>>());
        let data = empty.path().join("rookery-data");
        assert!(!data.exists(), "{line}: {result:?}");
    }
}
