"""The client, against a scripted server. The suites run it against real ones."""

import re
import socket
import threading
import unittest

from pykit.client import SASL, Refused, form
from pykit.resumption import SM, ResumableClient
from pykit.scram import Scram
from pykit.stream import STREAM_END, STREAMS, Parser, name, text

HEADER = f"<stream:stream xmlns='jabber:client' xmlns:stream='{STREAMS}'>"
AWKWARD = "<ä> & 'b' \"c\""


class ClientTest(unittest.TestCase):
    def connect(self):
        """Returns a client with an open stream, and the server's socket."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            accepted = []

            def greet():
                accepted.append(self.enterContext(listener.accept()[0]))
                accepted[0].recv(4096)
                accepted[0].sendall(f"{HEADER}<stream:features/>".encode())

            threading.Thread(target=greet).start()
            client = ResumableClient(listener.getsockname()[1], "juliet@localhost")
        self.addCleanup(client.socket.close)
        return client, accepted[0]

    def test_elements_do_not_depend_on_chunks(self):
        data = f"{HEADER}<message id='a>b'><body>ä &lt;</body><message/></message> <iq/>{STREAM_END}".encode()
        whole = [text(it) for it in Parser().feed(data)]
        self.assertEqual([re.match(r"<ns0:(\w+)", it)[1] for it in whole], ["message", "iq"])
        for size in range(1, len(data)):
            parser = Parser()
            elements = [it for start in range(0, len(data), size) for it in parser.feed(data[start : start + size])]
            self.assertEqual(([text(it) for it in elements], parser.has_ended), (whole, True), size)

    def test_scram_follows_the_example_of_rfc_5802_s5(self):
        nonce = "fyko+d2lbbFgONRv9qkxdawL"
        scram = Scram("SCRAM-SHA-1", "user", "pencil", nonce)
        self.assertEqual(scram.first_message, f"n,,n=user,r={nonce}")
        response = scram.respond(f"r={nonce}3rfcNHYJY1ZVvWVs7j,s=QSXCR+Q6sek8bf92,i=4096")
        self.assertEqual(response, f"c=biws,r={nonce}3rfcNHYJY1ZVvWVs7j,p=v0X8v3Bz2T0CJGbJQyF0X+HI4Ts=")
        self.assertEqual(scram.verifier, "v=rmF9pqV8S7suAoZWja4dJRkFsKQ=")

    def test_text_is_escaped(self):
        client, server = self.connect()
        client.message("romeo@localhost", AWKWARD, form("kind", field=AWKWARD))
        [message] = Parser().feed(HEADER.encode() + server.recv(4096))
        self.assertEqual(list(message.itertext()), [AWKWARD, "kind", AWKWARD])

    def test_a_failed_wait_names_its_cause(self):
        client, server = self.connect()
        server.sendall(f"<failure xmlns='{SASL}'><not-authorized/></failure>".encode())
        self.assertRaisesRegex(Refused, "not-authorized", client.authenticate, "wrong")
        client.timeout = 0.01
        self.assertRaises(TimeoutError, client.take)
        client.timeout = 30
        server.sendall(b"<stream:error><conflict/></stream:error>")
        self.assertRaisesRegex(ConnectionError, "stream error conflict", client.receive, "message")

    def test_resumption_counts_stanzas_and_repeats_the_unacknowledged(self):
        (first, server), acknowledged = self.connect(), []
        server.sendall(f"<presence/><enabled xmlns='{SM}' id='s'/><message/>".encode())
        session = first.enable(acknowledged.append)
        first.send("<presence/>")
        first.send("<message/>")
        second, server = self.connect()
        server.sendall(f"<resumed xmlns='{SM}' previd='s' h='1'/><iq/>".encode())
        second.resume(session)
        second.socket.shutdown(socket.SHUT_WR)
        resume, *repeated = Parser().feed(HEADER.encode() + server.recv(4096, socket.MSG_WAITALL))
        self.assertEqual((resume.attrib, list(map(name, repeated))), ({"previd": "s", "h": "1"}, ["message"]))
        self.assertEqual((acknowledged, session.received), (["<presence/>"], 2))
