"""A ring of clients on background threads, in which each client writes to the next."""

import secrets
import time
from concurrent.futures import ThreadPoolExecutor, wait

from commands import Failure, Fatal, eventually, require

from clients.client import SEND_INTERVAL, Client, Shared
from clients.endpoint import Endpoint
from clients.ledger import Ledger, Tally

DELIVERY_TIMEOUT = 60
THREAD_TIMEOUT = 30


class Load:
    def __init__(self, endpoint: Endpoint, clients: int, first: int = 0, interval: float = SEND_INTERVAL) -> None:
        """The users are numbered from `first` on. Each sends a message every `interval` seconds."""
        self.clients = clients
        self._ledger = Ledger(clients, time.time())
        self._shared = Shared(endpoint, f"{secrets.token_hex(4)}-", self._ledger, first, interval)
        threads = ThreadPoolExecutor(clients)
        self._tasks = [threads.submit(Client(it, (it + 1) % clients, self._shared).run) for it in range(clients)]
        threads.shutdown(wait=False)

    def settle(self) -> tuple[Tally, list[str]]:
        """Waits until every client receives new messages and all earlier acknowledged ones have arrived.

        Returns the tally since the last call, and the reason if the wait timed out.
        """
        mark = len(self._ledger.messages)
        problems = []
        try:
            eventually(lambda: self._require_delivery(mark), DELIVERY_TIMEOUT)
        except Failure as failure:
            problems.append(str(failure))
        with self._shared.ledger_lock:
            return self._ledger.close_tally(mark, time.time()), problems

    def acknowledged_ids(self) -> dict[int, set[str]]:
        """Returns the ids of the messages that were acknowledged and not bounced so far, by recipient."""
        ids: dict[int, set[str]] = {index: set() for index in range(self.clients)}
        for number, message in enumerate(list(self._ledger.messages)):
            if message.acknowledged and not message.bounced:
                ids[(message.sender + 1) % self.clients].add(f"{self._shared.prefix}{number}")
        return ids

    def stop(self) -> None:
        self._shared.stop.set()
        wait(self._tasks, THREAD_TIMEOUT)

    def _require_delivery(self, mark: int) -> None:
        for task in self._tasks:
            if task.done():
                raise Fatal(f"a client crashed: {task.exception()!r}")
        with self._shared.ledger_lock:
            stalled, missing = self._ledger.stalled_senders(mark), self._ledger.undelivered(mark)
        require(not stalled, f"no new messages arrive from users {stalled}")
        require(not missing, f"{len(missing)} acknowledged messages have not arrived")
