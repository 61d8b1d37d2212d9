"""A session for `ask`, which reads bytes without parsing them, so that little stands between the figures and the server."""

import ssl

import kit
from accounts import HOST, PASSWORD


class Client(kit.client.Client):
    """Logs in with PLAIN, and then waits without a timeout. By default it uses direct TLS (XEP-0368)."""

    quick_ack = False
    nagle = True

    def __init__(self, port: int, user: str, resource: str = "", starttls: bool = False):
        tls = ssl.create_default_context()
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        super().__init__(port, f"{user}@{HOST}", tls, starttls=starttls)
        self.log_in(PASSWORD, resource, "PLAIN")
        self.socket.settimeout(None)
