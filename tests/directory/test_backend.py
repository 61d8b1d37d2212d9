"""The recipes for an own backend. The server's Rust tests cover static keys and the HTTP service in depth."""

import json
import shlex
import ssl
import sys
import time
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

from directory.fixture import HOST, SERVICE_PASSWORD, DirectoryTest, password, recipe
from directory.tokens import encode, hs256

BASIC_AUTH = f"rookery:{SERVICE_PASSWORD}".encode()


class Service(BaseHTTPRequestHandler):
    def do_GET(self):
        query = "user=alice&server=service.example&pass="
        is_true = self.path in (f"/xmpp/user_exists?{query}", f"/xmpp/check_password?{query}{password('alice')}")
        self.send_response_only(
            200 if self.headers["Authorization"] == f"Basic {b64encode(BASIC_AUTH).decode()}" else 401
        )
        body = json.dumps(is_true).encode()
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


class Backend(DirectoryTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        # -E ignores PYTHONUNBUFFERED, which would split the program's writes.
        command = shlex.join([sys.executable, "-E", str(Path(__file__).with_name("extauth.py")), str(cls.files)])
        (cls.files / "extauth").write_text(f"#!/bin/sh\nexec {command}\n")
        (cls.files / "extauth").chmod(0o755)
        (cls.files / "key.jwk").write_text(json.dumps({"kty": "oct", "k": encode(SERVICE_PASSWORD.encode())}))
        (cls.files / "basic-auth").write_bytes(BASIC_AUTH)
        cls.serve(
            {
                HOST: recipe("extauth"),
                "recheck.example": recipe("extauth", recheck_seconds=1),
                "timeout.example": recipe("extauth", timeout_seconds=2),
                **{f"{it}.example": recipe(it) for it in ("ejabberd-jwt", "mongooseim-jwt", "service")},
            }
        )

    def add_user(self, jid):
        (self.files / jid).write_text(password(jid))
        return jid

    def test_a_program_checks_passwords(self):
        jid = self.add_user(f"grün@{HOST}")
        for wrong in ("a wrong password", f"{password(jid)}:more", f"{password(jid)}\n"):
            self.assertEqual(self.attempt(jid, wrong), "not-authorized")
        self.assertEqual(self.attempt("nobody"), "not-authorized")
        self.login(jid)

    def test_a_user_whom_the_program_no_longer_has_is_logged_out(self):
        stays, leaves = (self.login(self.add_user(f"{it}@recheck.example")) for it in ("stays", "leaves"))
        (self.files / leaves.jid).unlink()
        self.assert_logged_out(leaves)
        stays.ping()

    def test_a_late_answer_does_not_admit_the_next_user(self):
        jid = self.add_user("alice@timeout.example")
        # On a busy machine, the start of a process can also exceed the short timeout.
        self.eventually(lambda: self.attempt(jid), "success")
        self.assertEqual(self.attempt("late@timeout.example"), "temporary-auth-failure")
        self.assertNotEqual(self.attempt(jid, "a wrong password"), "success")
        self.eventually(lambda: self.attempt(jid), "success")

    def test_stray_output_or_an_exit_fails_only_that_login(self):
        jid = self.add_user(f"alice@{HOST}")
        for user in ("noisy", "double", "exit"):
            with self.subTest(user):
                self.assertEqual(self.attempt(user), "temporary-auth-failure")
                self.assertEqual(self.attempt(jid, "a wrong password"), "not-authorized")
                self.login(jid)

    def test_tokens_for_ejabberd_and_mongooseim(self):
        for jid, claims, key in (
            ("alice@ejabberd-jwt.example", {"jid": "alice@ejabberd-jwt.example"}, SERVICE_PASSWORD),
            ("alice@mongooseim-jwt.example", {"user": "alice"}, f"{SERVICE_PASSWORD}\n"),
        ):
            payload = encode(claims | {"exp": int(time.time()) + 600})
            self.login(jid, hs256(key.encode(), payload))
            self.assertEqual(self.attempt(jid, hs256(b"another key", payload)), "not-authorized")

    def test_an_http_service(self):
        jid = "alice@service.example"
        # The error of a failed request must not bring the URL's password into the log.
        self.assertEqual(self.attempt(jid), "temporary-auth-failure")
        identity, tls = self.authority.issue(f"backend.{HOST}"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(identity.certificate, identity.key)
        service = self.enterContext(HTTPServer(("127.0.0.1", 443), Service))
        service.socket = tls.wrap_socket(service.socket, server_side=True)
        Thread(target=service.serve_forever).start()
        self.addCleanup(service.shutdown)
        self.command("auth", "check", jid)
        self.login(jid)
        self.assertEqual(self.attempt(jid, "a-wrong-password"), "not-authorized")
