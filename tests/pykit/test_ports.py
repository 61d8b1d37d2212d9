"""The port picker follows the protocol that it shares with the Rust test kit."""

import multiprocessing
import os
import socket
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from pykit import ports


class Ports(unittest.TestCase):
    def setUp(self):
        self.unused = ports.free_port(udp=True)
        directory = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(mock.patch.object(tempfile, "tempdir", directory))
        self.counter = Path(directory, f"rookery-ports-{os.getuid()}")

    def test_the_counter_wraps(self):
        self.counter.write_text("29999\n")
        self.assertEqual((ports._next_port(), self.counter.read_text()), (29999, "10000"))

    def test_an_invalid_counter_is_replaced(self):
        for text in ("", "80", "30000", "not a port at all, and long"):
            self.counter.write_text(text)
            self.assertIn(ports._next_port(), ports.PORTS)
            self.assertIn(int(self.counter.read_text()), ports.PORTS)

    def test_a_port_in_use_is_skipped(self):
        with socket.create_server(("127.0.0.1", self.unused)):
            self.counter.write_text(str(self.unused))
            self.assertNotEqual(ports.free_port(), self.unused)
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            udp.bind(("127.0.0.1", self.unused))
            self.counter.write_text(str(self.unused))
            self.assertNotEqual(ports.free_port(udp=True), self.unused)

    def test_concurrent_processes_get_different_ports(self):
        with multiprocessing.get_context("fork").Pool(4) as pool:
            picked = pool.starmap(ports._next_port, [()] * 1000)
        self.assertEqual(len(set(picked)), 1000)
