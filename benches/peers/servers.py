"""The servers that are compared: their settings and accounts, on top of the test kit's launchers."""

import os
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import kit
from accounts import HOST, ITERATIONS, Group, scram_keys, write_prosody

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
RELEASE = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).absolute() / "release"
BINARY = RELEASE / "rookery"
RELAY = RELEASE / "examples/relay"
EXAMPLE = ROOT / "deploy/config/rookery.example.toml"

#: The kit reports a failed command with `AssertionError`, and a failed start with `RuntimeError`.
LAUNCH_ERRORS = (AssertionError, RuntimeError, subprocess.SubprocessError)

listens = kit.processes.is_listening


class CannotStart(RuntimeError):
    """A server that does not come up, and why."""


def free_ports(count: int) -> list[int]:
    return [kit.ports.free_port(udp=True) for _ in range(count)]


def until(what: str, is_done: Callable[[], bool], seconds: float = 60) -> None:
    deadline = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > deadline:
            raise CannotStart(f"timed out waiting for {what}")
        time.sleep(0.2)


def cpu_seconds(pid: int) -> float:
    """CPU time of a process and its descendants, including those that have ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        children = [
            child for task in Path(f"/proc/{pid}/task").glob("*/children") for child in task.read_text().split()
        ]
    except OSError:
        return 0
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK") + sum(cpu_seconds(int(it)) for it in children)


def certificate(directory: Path) -> None:
    """One for localhost with an ECDSA key on P-256, for everybody."""
    subprocess.run(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "30",
         "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,DNS:conference.localhost,DNS:pubsub.localhost",
         "-keyout", "key.pem", "-out", "certificate.pem"],
        cwd=directory, check=True, capture_output=True)
    both = (directory / "certificate.pem").read_text() + (directory / "key.pem").read_text()
    (directory / "certificate-and-key.pem").write_text(both)


class Server:
    """A server with its data in a folder of its own. `process` is its root, and what is measured."""

    name = ""
    #: What the relay cannot do.
    speaks_xmpp = True
    #: Whether it archives what it delivers.
    archives = False
    launcher = kit.processes.Process
    stop_timeout = 15

    def __init__(self, directory: Path, groups: list[Group], nodes: int = 1):
        self.directory = directory
        self.groups = groups
        self.process: subprocess.Popen | None = None
        self.starttls, self.tls = free_ports(2)
        directory.mkdir(parents=True)
        certificate(directory)
        self.nodes = [self.launcher(directory) for _ in range(nodes)]
        #: The only node, or the shell that runs all nodes.
        self.root: kit.processes.Process = self.nodes[0] if nodes == 1 else kit.processes.Process(directory)

    def version(self) -> str:
        raise NotImplementedError

    def seed(self) -> None:
        """Makes the accounts; once, before the first start."""

    def configure(self, plain: bool) -> None:
        """Prepares the nodes for a start. `plain`: clients will come without TLS."""

    def launch(self, plain: bool) -> None:
        self.configure(plain)
        if self.root in self.nodes:
            self.root.start(wait=False)
            return
        # Under one shell, the nodes form one process tree, and one group for the kernel's scheduler.
        commands = [["env", "-C", it.directory, *map("=".join, it.environment.items()), *it.command_line()] for it in self.nodes]
        # The shell outlives the nodes, so that `stop` waits for them.
        self.root.spawn("sh", "-c", " & ".join([*(shlex.join(map(str, it)) for it in commands), "trap '' TERM; wait"]))

    def ports(self) -> list[int]:
        """Where it listens when it is up."""
        return [self.starttls, self.tls]

    def start(self, plain: bool = False) -> None:
        try:
            self.launch(plain)
            self.process = self.root.child
            self.root.wait_ready(lambda: all(map(listens, self.ports())), 60)
        except (OSError, RuntimeError) as error:
            self.stop()
            raise CannotStart(f"{self.name}: {error}") from error

    def start_seeded(self) -> None:
        """Starts it for the first time, with its accounts."""
        self.seed()
        self.start()

    def kill(self) -> None:
        """Skips the graceful stop, for a server whose data is no longer needed."""
        self.root.kill()
        self.close()

    def stop(self) -> None:
        """Ends this process and its children, which share a session of their own."""
        if self.root.is_running():
            os.killpg(self.root.child.pid, signal.SIGTERM)
            with suppress(subprocess.TimeoutExpired):
                self.root.child.wait(self.stop_timeout)
        self.root.kill()
        self.process = None

    def close(self) -> None:
        """Stops it for good."""
        self.stop()

    def bench_arguments(self, mode: str) -> list[str]:
        """How `rookery bench` reaches it."""
        port = {"starttls": self.starttls, "plain": self.starttls, "tls": self.tls}[mode]
        return ["--server", f"127.0.0.1:{port}", "--mode", mode, "--pid", str(self.process.pid),
                *([] if mode == "plain" else ["--insecure"])]

    def fill(self, template: str, **words: object) -> str:
        """Returns a configuration."""
        text = (HERE / template).read_text()
        for word, value in {"directory": self.directory, "starttls": self.starttls, "tls": self.tls, **words}.items():
            text = text.replace(f"@{word.upper()}@", str(value))
        return text


class Rookery(Server):
    """`rookery.example.toml` as shipped; `keys` has every key that is changed."""

    name = "rookery"
    binary = BINARY
    config = EXAMPLE
    nodes: list[kit.rookery.Rookery]

    def launcher(self, parent: Path) -> kit.rookery.Rookery:
        node = kit.rookery.Rookery(parent, listeners=None, binary=self.binary)
        # Makes `address` pick free ports.
        node.ports.clear()
        return node

    def use(self, binary: Path) -> None:
        """Selects a binary, with its own defaults: another version may refuse this one's example configuration."""
        self.binary, self.config = binary.resolve(), self.directory / "rookery.toml"
        self.config.write_text(f'[[host]]\nname = "{HOST}"\n')

    def version(self) -> str:
        return output([str(self.binary), "version"])

    def keys(self, plain: bool) -> dict[str, str]:
        """What is changed in the shipped configuration."""
        return {
            "data_dir": str(self.directory / "data"),
            "listener.c2s.address": f"127.0.0.1:{self.starttls}",
            "listener.c2s_tls.address": f"127.0.0.1:{self.tls}",
            "listener.ops.address": "127.0.0.1:0",
            "listener.http.address": "127.0.0.1:0",
            "archive.enabled": "true" if self.archives else "false",
            "tls.certificate": str(self.directory / "certificate.pem"),
            "tls.key": str(self.directory / "key.pem"),
            **({"listener.c2s.starttls": "off"} if plain else {}),
        }

    def node(self, number: int, plain: bool = False) -> dict[str, str]:
        """The `keys` of one node."""
        return self.keys(plain)

    def configure(self, plain: bool) -> None:
        for number, node in enumerate(self.nodes):
            node.binary, node.config, node.environment = self.binary, self.config, {}
            node.override(self.node(number, plain))

    def ask(self, number: int, *command: str, stdin: str = "") -> str:
        """What a node answers to a command for operators."""
        self.configure(False)
        return self.nodes[number].ctl(*command, stdin=stdin)

    def seed(self) -> None:
        self.configure(False)
        # Accounts keep the count that they were made with; peers have the same.
        self.nodes[0].override({"auth.iterations": ITERATIONS})
        for group in self.groups:
            lines = self.nodes[0].run(self.binary, "bench", "accounts", *group.arguments())
            self.nodes[0].ctl("user", "import", "-", stdin=lines)
        self.start()
        self.add_rosters()
        self.stop()

    def start_seeded(self) -> None:
        self.start()
        if self.groups:
            self.import_accounts(self.groups)
        self.add_rosters()

    def import_accounts(self, groups: list[Group]) -> None:
        """Creates accounts without hashing a password for each. They support only SCRAM-SHA-1 and PLAIN."""
        keys = scram_keys()
        lines = "".join(f"{group.prefix}{number}@{HOST} {keys}\n" for group in groups for number in range(group.count))
        self.ask(0, "user", "import", "-", stdin=lines)

    def add_rosters(self) -> None:
        for group in self.groups:
            if group.contacts:
                rosters = [self.binary, "bench", "rosters", *group.arguments(), "--contacts", str(group.contacts),
                           *self.bench_arguments("starttls")]
                subprocess.run(rosters, check=True, stdout=subprocess.DEVNULL)


class Ejabberd(Server):
    """Started without its control script, so that nothing runs as a service and no other node is looked for."""

    name = "ejabberd"
    launcher = kit.ejabberd.Ejabberd
    nodes: list[kit.ejabberd.Ejabberd]
    flags = ["+K", "true", "+P", "250000", "-ejabberd", "log_rotate_count", "0"]

    def version(self) -> str:
        return output(["dpkg-query", "-W", "-f", "ejabberd ${Version}", "ejabberd"])

    def configuration(self, number: int, **words: object) -> str:
        archive = "  mod_mam:\n    default: always" if self.archives else ""
        return self.fill("ejabberd.yml", archive=archive, room_archive="true" if self.archives else "false", **words)

    def configure(self, plain: bool) -> None:
        for number, node in enumerate(self.nodes):
            node.flags = self.flags
            node.environment |= {"ERL_CRASH_DUMP_BYTES": "0", "ERL_MAX_PORTS": "32000"}
            node.config.write_text(self.configuration(number))

    def seed(self) -> None:
        write_prosody(self.directory / "accounts", self.groups)
        self.configure(False)
        self.root.on_start.append(f'prosody2ejabberd:from_dir(<<"{self.directory}/accounts">>)')
        self.root.start()
        self.root.shut_down(120)


class Prosody(Server):
    """As installed."""

    name = "prosody"
    launcher = kit.prosody.Prosody
    tuning = ""

    def version(self) -> str:
        return output(["dpkg-query", "-W", "-f", "prosody ${Version}", "prosody"])

    def configure(self, plain: bool) -> None:
        archive = '"mam";' if self.archives else ""
        room_archive = '"muc_mam";' if self.archives else ""
        config = self.fill("prosody.cfg.lua", tuning=self.tuning, archive=archive, room_archive=room_archive)
        self.root.config.write_text(config)

    def seed(self) -> None:
        write_prosody(self.directory / "data", self.groups)


class TunedProsody(Prosody):
    """As its users tune it."""

    name = "prosody-gen"
    tuning = 'gc = { mode = "generational" }\nnetwork_settings = { nagle = false }'


class ArchivingRookery(Rookery):
    """As shipped: with archives."""

    name = "rookery-mam"
    archives = True


class ArchivingEjabberd(Ejabberd):
    """With the archives of everybody in its own store (XEP-0313)."""

    name = "ejabberd-mam"
    archives = True


class ArchivingProsody(TunedProsody):
    """With the archives of everybody in its own store (XEP-0313)."""

    name = "prosody-mam"
    archives = True


class Relay(Server):
    """`crates/app/bench/examples/relay.rs`: the floor."""

    name = "relay"
    speaks_xmpp = False

    def version(self) -> str:
        return "relay (tokio and rustls, parses nothing)"

    def ports(self) -> list[int]:
        return [self.tls]

    def launch(self, plain: bool) -> None:
        secured = [] if plain else [self.directory / "certificate.pem", self.directory / "key.pem"]
        self.root.spawn(RELAY, f"127.0.0.1:{self.tls}", *secured)

    def bench_arguments(self, mode: str) -> list[str]:
        mode = "plain" if mode == "plain" else "tls"
        arguments = super().bench_arguments(mode)
        arguments[1] = f"127.0.0.1:{self.tls}"
        return [*arguments, "--mechanism", "none"]


def output(command: list[str]) -> str:
    """The first line of what a command prints, or why there is none."""
    program = shutil.which(command[0])
    if program is None:
        return f"{command[0]} is not installed"
    done = subprocess.run(command, capture_output=True, text=True)
    return (done.stdout.strip() or done.stderr.strip() or "?").splitlines()[0]
