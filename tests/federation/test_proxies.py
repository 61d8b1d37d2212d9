"""Other servers connect through a load balancer that sends the PROXY protocol."""

import asyncio
import unittest

from peer import STREAM, Stream
from stage import Rookery, begin

OURS = "capulet.example"
SETTINGS = """
connections_per_address = 1
[federation.proxy_protocol]
trusted = ["127.0.0.1"]
"""


def version_1(last: int) -> bytes:
    return f"PROXY TCP4 192.0.2.{last} 198.51.100.1 40000 5269\r\n".encode()


def version_2(last: int) -> bytes:
    addresses = bytes([192, 0, 2, last, 198, 51, 100, 1, 0x9C, 0x40, 0x14, 0x95])
    return b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c" + addresses


class Proxies(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        folder, authority = begin(self.addCleanup)
        self.server = Rookery(OURS, folder)
        self.addCleanup(self.server.kill)
        self.server.set_up(["127.0.0.1:9"], authority, [], SETTINGS)

    async def is_served(self, header: bytes, source: str = "127.0.0.1") -> bool:
        """Whether a connection that begins with this header gets stream features. It stays open."""
        connection = asyncio.open_connection("127.0.0.1", self.server.servers, local_addr=(source, 0))
        stream = Stream(*await connection)
        self.addCleanup(stream.writer.close)
        stream.writer.write(header)
        stream.greet("montague.example", OURS)
        if await stream.hear() is None:
            return False
        return (await stream.hear()).tag == f"{STREAM}features"

    async def test_limits_apply_to_the_address_in_the_header(self):
        self.assertTrue(await self.is_served(version_1(1)))
        self.assertTrue(await self.is_served(version_2(2)))
        self.assertFalse(await self.is_served(version_2(1)))
        self.assertFalse(await self.is_served(version_1(2)))

    async def test_a_trusted_proxy_has_to_send_a_header_and_a_silent_one_holds_nobody_up(self):
        _, silent = await asyncio.open_connection("127.0.0.1", self.server.servers)
        self.addCleanup(silent.close)
        self.assertFalse(await self.is_served(b""))
        self.assertTrue(await self.is_served(version_1(1)))
        metrics = self.server.metrics()
        self.assertRegex(metrics, r'rookery_s2s_attempts_total\{direction="in",outcome="proxy_header"\} [12]')

    async def test_a_header_from_any_other_address_is_refused(self):
        self.assertFalse(await self.is_served(version_1(1), source="127.0.0.2"))
        self.assertTrue(await self.is_served(b"", source="127.0.0.3"))
