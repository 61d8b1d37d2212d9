"""A ring of clients on a background thread, in which each client writes to the next."""

import asyncio
import secrets
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from commands import Failure, Fatal, eventually, require

from clients.client import Client
from clients.ledger import Ledger, Tally
from clients.stream import Endpoint

DELIVERY_TIMEOUT = 60
THREAD_TIMEOUT = 30

T = TypeVar("T")


class Load:
    def __init__(self, endpoint: Endpoint, clients: int) -> None:
        self.clients = clients
        self._prefix = f"{secrets.token_hex(4)}-"
        self._ledger = Ledger(clients, time.time())
        self._loop = asyncio.new_event_loop()
        ring = [Client(index, (index + 1) % clients, endpoint, self._ledger, self._prefix) for index in range(clients)]
        self._tasks = [self._loop.create_task(client.run()) for client in ring]
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def settle(self) -> tuple[Tally, list[str]]:
        """Waits until every client receives new messages and all earlier acknowledged ones have arrived.

        Returns the tally since the last call, and the reason if the wait timed out.
        """
        mark = len(self._ledger.messages)
        problems = []
        try:
            eventually(lambda: self._call(lambda: self._require_delivery(mark)), DELIVERY_TIMEOUT)
        except Failure as failure:
            problems.append(str(failure))
        return self._call(lambda: self._ledger.close_tally(mark, time.time())), problems

    def acknowledged_ids(self) -> dict[int, set[str]]:
        """Returns the ids of the messages that were acknowledged and not bounced so far, by recipient."""
        ids: dict[int, set[str]] = {index: set() for index in range(self.clients)}
        for number, message in enumerate(list(self._ledger.messages)):
            if message.acknowledged and not message.bounced:
                ids[(message.sender + 1) % self.clients].add(f"{self._prefix}{number}")
        return ids

    def stop(self) -> None:
        for task in self._tasks:
            self._loop.call_soon_threadsafe(task.cancel)
        self._thread.join(THREAD_TIMEOUT)

    def _run(self) -> None:
        self._loop.run_until_complete(asyncio.wait(self._tasks))
        # Lets the transports write the ends of the streams.
        self._loop.run_until_complete(asyncio.sleep(0.5))

    def _require_delivery(self, mark: int) -> None:
        for task in self._tasks:
            if task.done():
                raise Fatal(f"a client crashed: {task.exception()!r}")
        stalled = self._ledger.stalled_senders(mark)
        require(not stalled, f"no new messages arrive from users {stalled}")
        missing = self._ledger.undelivered(mark)
        require(not missing, f"{len(missing)} acknowledged messages have not arrived")

    def _call(self, function: Callable[[], T]) -> T:
        """Calls a function on the clients' thread, which owns the ledger."""

        async def call() -> T:
            return function()

        with suppress(TimeoutError):
            return asyncio.run_coroutine_threadsafe(call(), self._loop).result(THREAD_TIMEOUT)
        raise Fatal("the clients' thread has stopped")
