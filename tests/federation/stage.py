"""Servers for domains of their own, with certificates of one authority or without."""

import asyncio
import contextlib
import json
import subprocess
import tempfile
import threading
from collections.abc import Callable
from functools import cache
from pathlib import Path

from pykit import rookery, server
from pykit.ports import free_port

PASSWORD = server.PASSWORD
PATIENCE = 30
LOOPBACK = 'private_networks = ["127.0.0.0/8"]'

CONFIG = """
[[host]]
name = "{domain}"
[auth]
iterations = 4096
[stream]
negotiation_timeout_seconds = 5
{stream}
{tls}
[federation]
address = ["127.0.0.1:{servers}"]
name_servers = {names}
authorities = "{authorities}"
{federation}
"""


def openssl(*arguments: str) -> None:
    subprocess.run(["openssl", *arguments], check=True, capture_output=True)


@cache
def rsa_key(role: str) -> bytes:
    """One key for each role, because generating one takes longer than starting a server."""
    return subprocess.run(["openssl", "genrsa", "2048"], check=True, capture_output=True).stdout


class Authority:
    """Signs certificates for domains, and for the rooms below them."""

    def __init__(self, folder: Path, role: str = "trusted"):
        """Authorities with the same role have the same key."""
        self.folder = folder
        self.certificate = folder / "ca.pem"
        (folder / "ca.key").write_bytes(rsa_key(f"{role} authority"))
        openssl("req", "-x509", "-days", "2", "-subj", "/CN=Verona", "-key", str(folder / "ca.key"), "-out", str(self.certificate))

    def sign(self, domain: str, folder: Path) -> None:
        names = self.folder / f"{domain}.names"
        names.write_text(f"subjectAltName=DNS:{domain},DNS:conference.{domain}\n")
        (folder / "key.pem").write_bytes(rsa_key("server"))
        (folder / "key.pem").chmod(0o600)
        openssl("req", "-new", "-subj", f"/CN={domain}", "-key", str(folder / "key.pem"), "-out", str(folder / "request.pem"))
        openssl("x509", "-req", "-in", str(folder / "request.pem"), "-CA", str(self.certificate), "-CAkey", str(self.folder / "ca.key"),
                "-days", "2", "-extfile", str(names), "-out", str(folder / "certificate.pem"))


def begin(clean_up: Callable) -> tuple[Path, Authority]:
    """A folder for the servers of a test, which `clean_up` is told to remove, and an authority for their certificates."""
    folder = tempfile.TemporaryDirectory()
    clean_up(folder.cleanup)
    path = Path(folder.name)
    return path, Authority(path)


class Server(server.Server):
    """One that is to be started: its ports are known before, so that the others find it."""

    start_timeout = PATIENCE

    def __init__(self, domain: str, folder: Path):
        super().__init__(folder)
        self.domain = domain
        self.clients, self.servers, self.direct = (self.ports[name] for name in ("c2s", "s2s", "s2s_tls"))


class Wire:
    """The way to a server, which can be cut."""

    def __init__(self, port: int):
        self.port, self.to = free_port(), port
        self.ends: set[asyncio.StreamWriter] = set()
        self.held: set[asyncio.StreamWriter] = set()

    async def lay(self) -> "Wire":
        self.server = await asyncio.start_server(self.carry, "127.0.0.1", self.port)
        return self

    def lay_apart(self) -> "Wire":
        """On a loop that outlives those of the tests."""
        loop = asyncio.new_event_loop()
        threading.Thread(target=loop.run_forever, daemon=True).start()
        return asyncio.run_coroutine_threadsafe(self.lay(), loop).result()

    @contextlib.contextmanager
    def holding(self):
        """Meanwhile the connections that there are carry nothing. New ones do."""
        self.held = self.ends.copy()
        yield
        self.held = set()

    async def carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.to)
        except OSError:
            return writer.close()
        self.ends |= {writer, far_writer}
        await asyncio.gather(self.pass_on(reader, far_writer), self.pass_on(far_reader, writer), return_exceptions=True)

    async def pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while piece := await reader.read(4096):
                while writer in self.held:
                    await asyncio.sleep(0.01)
                writer.write(piece)
                await writer.drain()
        finally:
            writer.close()

    def cut(self) -> None:
        """Without a word to either side; what is on its way is lost."""
        for end in self.ends:
            end.transport.abort()
        self.ends.clear()


class Rookery(Server, rookery.Rookery):
    """This server."""

    def set_up(self, names: list[str], authority: Authority, people: list[str], federation: str = "", is_signed: bool = True,
               stream: str = "") -> None:
        tls = ""
        if is_signed:
            authority.sign(self.domain, self.directory)
            tls = f'[tls]\ncertificate = "{self.directory}/certificate.pem"\nkey = "{self.directory}/key.pem"'
        self.config.write_text(CONFIG.format(**vars(self), tls=tls, stream=stream, names=names, authorities=authority.certificate, federation=federation))
        self.override({"listener.c2s_tls.address": []})
        self.add_accounts(f"{name}@{self.domain}" for name in people)
        self.start()

    def streams(self, domain: str) -> list[dict]:
        """Those with the server of a domain."""
        return json.loads(self.ctl("s2s", "list", "--json", domain))

    def check(self, domain: str) -> subprocess.CompletedProcess:
        """What an operator sees who asks how far a stream comes."""
        return self.attempt(*self.command_line("s2s", "check", domain))
