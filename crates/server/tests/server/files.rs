//! Tests with real-world input files, and of the README's quick start.

use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rookery_testkit::{Client, Server, ServerOptions, SimulatedDisk};
use tempfile::TempDir;

const BINARY: &str = env!("CARGO_BIN_EXE_rookery");

/// A working directory with a configuration for fast password hashing.
fn workdir() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let configuration = "[auth]\niterations = 4096\n";
    std::fs::write(directory.path().join("rookery.toml"), configuration).unwrap();
    directory
}

fn command(directory: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(BINARY);
    command.args(arguments).current_dir(directory);
    command
}

fn with_input(mut command: Command, input: &[u8]) -> Output {
    command.stdin(Stdio::piped());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}

/// Returns a finished command's exit code, standard output and standard error.
fn outcome(output: Output) -> (i32, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let code = output.status.code().unwrap();
    (code, text(output.stdout), text(output.stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_imported_from_an_excel_export_can_log_in() {
    let server = Server::start(ServerOptions::default()).await.unwrap();
    let password = "say \"hi\", Grüße";
    let quoted = password.replace('"', "\"\"");
    let table = format!("\u{feff}user\tpassword\r\nromeo\t\"{quoted}\"\r\n");
    let bytes: Vec<u8> = table.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let file = server.directory().join("accounts.txt");
    std::fs::write(&file, bytes).unwrap();
    let import = ["user", "import", file.to_str().unwrap()];
    let (code, out, err) = outcome(server.command(&import).unwrap());
    assert_eq!(
        (code, out.as_str()),
        (0, "accounts made: 1; lines refused: 0\n"),
        "{err}"
    );
    let trust = server.trust(&[]).unwrap();
    Client::log_in(server.c2s, &trust, "romeo", "localhost", password, "phone")
        .await
        .unwrap();
}

#[test]
fn import_errors_give_line_numbers_but_never_line_content() {
    let workdir = workdir();
    let list = "hunter2 a@localhost\nhunter2@hunter2 a@localhost\na@localhost \"hunter2\"\n\
                b@localhost,hunter2,hunter2\nc@localhost,\"hunter2\nhunter2\nhunter2@localhost/hunter2 x\n\
                d@localhost hunter2\u{7}\nd e@localhost hunter2\n";
    let import = command(workdir.path(), &["user", "import", "-"]);
    let (code, out, err) = outcome(with_input(import, list.as_bytes()));
    assert_eq!(
        (code, out.as_str()),
        (3, "accounts made: 0; lines refused: 9\n"),
        "{err}"
    );
    for line in 1..=9 {
        assert!(err.contains(&format!("line {line}: ")), "{line}: {err}");
    }
    assert!(!err.contains("hunter2"), "{err}");
}

#[test]
fn a_misplaced_password_argument_is_not_echoed() {
    let workdir = workdir();
    let add = ["user", "add", "a@localhost", "hunter2"];
    let (code, out, err) = outcome(command(workdir.path(), &add).output().unwrap());
    assert_eq!((code, out.as_str()), (2, ""), "{err}");
    assert!(
        err.contains("--password") && !err.contains("hunter2"),
        "{err}"
    );
}

#[test]
fn importing_a_non_utf8_file_needs_the_encoding_option() {
    let workdir = workdir();
    let list = b"anna@localhost Gr\xfc\xdfe\r\n";
    let import = |more: &[&str]| {
        let arguments = [&["user", "import", "-"], more].concat();
        outcome(with_input(command(workdir.path(), &arguments), list))
    };
    let (code, _, err) = import(&[]);
    assert_eq!(code, 2, "{err}");
    assert!(
        err.contains("line 1 is not in UTF-8") && err.contains("--encoding windows-1252"),
        "{err}"
    );
    assert_eq!(import(&["--encoding", "windows-1252"]).0, 0);
    let (code, _, err) = import(&["--encoding", "none"]);
    assert_eq!(code, 2, "{err}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_stops_on_a_full_disk_and_can_be_resumed() {
    let disk = SimulatedDisk::new().unwrap();
    let options = ServerOptions {
        accounts: vec!["a".to_owned()],
        data: Some(disk.seen()),
        environment: disk.environment(),
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let file = server.directory().join("accounts");
    std::fs::write(
        &file,
        "a@localhost one\nb@localhost two\nc@localhost three\n",
    )
    .unwrap();
    let import = || {
        let import = ["user", "import", file.to_str().unwrap()];
        outcome(server.command(&import).unwrap())
    };
    disk.set_full(true).unwrap();
    let (code, out, err) = import();
    assert_eq!(
        (code, out.as_str()),
        (1, "accounts made: 0; lines refused: 0; there already: 1\n"),
        "{err}"
    );
    assert!(err.contains("run the same command again"), "{err}");
    disk.set_full(false).unwrap();
    let (code, out, err) = import();
    let done = "accounts made: 2; lines refused: 0; there already: 1\n";
    assert_eq!((code, out.as_str()), (0, done), "{err}");
    assert_eq!(import().0, 3, "nothing is left to do");
}

#[test]
fn check_config_defaults_to_the_servers_file_and_environment() {
    let workdir = workdir();
    let check = || outcome(command(workdir.path(), &["check-config"]).output().unwrap());
    assert_eq!(check().1, "rookery.toml: all is well\n");
    std::fs::write(workdir.path().join("rookery.toml"), "[log]\nlevl = 1\n").unwrap();
    let (code, _, err) = check();
    assert_eq!(code, 2);
    assert!(err.contains("rookery.toml:2: log.levl"), "{err}");
    std::fs::remove_file(workdir.path().join("rookery.toml")).unwrap();
    assert_eq!(check().0, 0);
    let mut latin = command(workdir.path(), &["check-config"]);
    latin.env("ROOKERY_DATA_DIR", OsStr::from_bytes(b"gr\xfcn"));
    let (code, _, err) = outcome(latin.output().unwrap());
    assert!(
        code == 2 && err.contains("ROOKERY_DATA_DIR: is not in UTF-8"),
        "{err}"
    );
    let mut other = command(workdir.path(), &["check-config"]);
    let other = other.env("ROOKERY_CONFIG", "other.toml").output().unwrap();
    assert!(outcome(other).2.contains("other.toml"));
}

#[test]
fn new_files_get_the_owner_of_the_data_directory() {
    let workdir = workdir();
    let data = workdir.path().join("data");
    std::fs::create_dir(&data).unwrap();
    // `chown` succeeds only if the test runs as root. Otherwise the directory keeps the test's user as its owner.
    let is_given = chown(&data, Some(1234), Some(1234)).is_ok();
    // The data directory's owner needs access to its parent.
    std::fs::set_permissions(
        workdir.path(),
        std::os::unix::fs::PermissionsExt::from_mode(0o755),
    )
    .unwrap();
    let mut add = command(
        workdir.path(),
        &["user", "add", "a@localhost", "--password", "one"],
    );
    let added = add.env("ROOKERY_DATA_DIR", &data).output().unwrap();
    assert_eq!(outcome(added).0, 0);
    let owner = std::fs::metadata(&data).unwrap().uid();
    assert_eq!(owner == 1234, is_given);
    let files = std::fs::read_dir(&data).unwrap();
    let owners: Vec<u32> = files
        .map(|file| file.unwrap().metadata().unwrap().uid())
        .collect();
    assert!(
        owners.len() > 2 && owners.iter().all(|one| *one == owner),
        "{owners:?}"
    );
}

#[test]
fn the_readme_quick_start_works() {
    let readme = include_str!("../../../../README.md");
    let (_, run_it) = readme.split_once("## Run it").unwrap();
    let blocks: Vec<&str> = run_it.split("```").skip(1).step_by(2).collect();
    // Skip the README's first code block: it builds the binary, which the test already has.
    let [_, configuration, commands, ..] = blocks[..] else {
        panic!("{run_it}")
    };
    let configuration = configuration.strip_prefix("toml\n").unwrap();
    let (commands, _) = commands.split_once("rookery serve").unwrap();
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("rookery.toml"), configuration).unwrap();
    let program = Path::new(BINARY).parent().unwrap().display().to_string();
    let path = std::env::var_os("PATH").unwrap();
    let mut shell = Command::new("sh");
    shell
        .args(["-e", "-c", commands])
        .current_dir(directory.path());
    shell.env("PATH", format!("{program}:{}", path.display()));
    let (code, out, err) = outcome(with_input(shell, b"secret\n"));
    assert_eq!(code, 0, "{err}");
    assert_eq!(
        out,
        "rookery.toml: all is well\nalice@example.org created\n"
    );
}
