"""The base class of the launchers."""

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple, Self

from pykit.ports import free_port
from pykit.processes import TIMEOUT, Process

#: The default password of test accounts.
PASSWORD = "wherefore-art-thou"


class Response(NamedTuple):
    status: int
    media_type: str
    body: bytes


class Server(Process, ABC):
    """A server on loopback. It keeps its data and ports across restarts. `with` starts and closes it."""

    start_timeout: float = TIMEOUT

    def __init__(self, parent: Path | None = None):
        super().__init__(parent)
        #: Ports by listener name, such as `c2s`. The first look-up of a name picks a free port.
        self.ports: dict[str, int] = defaultdict(lambda: free_port(udp=True))

    @abstractmethod
    def command_line(self) -> Sequence[str | Path]:
        """The command that runs the server in the foreground."""

    @abstractmethod
    def is_ready(self) -> bool: ...

    def start(self, *, wait: bool = True) -> None:
        if not self.is_running():
            self.spawn(*self.command_line())
        if wait:
            self.wait_ready(self.is_ready, self.start_timeout)

    def request(
        self, listener: str, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] = {}
    ) -> Response:
        """Sends an HTTP request to a listener."""
        with closing(HTTPConnection("127.0.0.1", self.ports[listener], TIMEOUT)) as connection:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return Response(response.status, response.headers.get_content_type(), response.read())

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
