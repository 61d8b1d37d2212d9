"""The direct TLS port of a release, and sessions on it."""

import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from commands import Failure, require
from pykit.client import Refused
from pykit.resumption import ResumableClient

PORT = 5223
PASSWORD = "correct-horse-battery"
CONNECT_TIMEOUT = 3
# Clients request an acknowledgement with every message, so a connection that is silent for this long is dead.
READ_TIMEOUT = 10
ARCHIVE_TIMEOUT = 60


@contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    started = time.monotonic()
    yield
    require(time.monotonic() - started <= seconds, f"the clients took more than {seconds} s")


@dataclass(frozen=True)
class Endpoint:
    address: str
    domain: str
    tls: ssl.SSLContext

    def connect(self, user: str) -> ResumableClient:
        jid = f"{user}@{self.domain}"
        return ResumableClient(
            PORT, jid, self.tls, address=self.address, timeout=READ_TIMEOUT, connect_timeout=CONNECT_TIMEOUT
        )

    @contextmanager
    def session(self, user: str, resource: str) -> Iterator[ResumableClient]:
        try:
            with self.connect(user).log_in(PASSWORD, resource, "PLAIN") as client:
                yield client
        except (OSError, Refused) as error:
            raise Failure(f"the client of {user} failed: {error!r} {getattr(error, '__notes__', '')}") from None

    def archived_ids(self, user: str) -> set[str]:
        """Returns the `id` attributes of all archived messages (XEP-0313)."""
        with time_limit(ARCHIVE_TIMEOUT), self.session(user, "archive") as client:
            results = client.archive("", 250)
        return {message.get("id", "") for it in results for message in it.iterfind(".//{jabber:client}message")}
