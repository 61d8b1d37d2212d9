"""The client's side of SCRAM (RFC 5802), without channel binding and without SASLprep."""

import hashlib
import hmac
import secrets
from base64 import b64decode, b64encode
from functools import cache

#: The hash function of each mechanism, strongest first.
DIGESTS = {"SCRAM-SHA-512": "sha512", "SCRAM-SHA-256": "sha256", "SCRAM-SHA-1": "sha1"}


@cache
def keys(digest: str, password: str, salt: bytes, iterations: int) -> tuple[bytes, bytes]:
    """Returns the client key and the server key."""
    salted = hashlib.pbkdf2_hmac(digest, password.encode(), salt, iterations)
    return hmac.digest(salted, b"Client Key", digest), hmac.digest(salted, b"Server Key", digest)


class Scram:
    def __init__(self, mechanism: str, user: str, password: str, nonce: str = ""):
        self._digest, self._password = DIGESTS[mechanism], password
        self._first = f"n={user.replace('=', '=3D').replace(',', '=2C')},r={nonce or secrets.token_hex(12)}"
        self.first_message = f"n,,{self._first}"
        #: The salt in Base64, and the final message that the server must send. `respond` sets both.
        self.salt = self.verifier = ""

    def respond(self, challenge: str) -> str:
        fields, digest = dict(it.split("=", 1) for it in challenge.split(",")), self._digest
        self.salt, final = fields["s"], f"c=biws,r={fields['r']}"
        client_key, server_key = keys(digest, self._password, b64decode(self.salt), int(fields["i"]))
        exchange = f"{self._first},{challenge},{final}".encode()
        signature = hmac.digest(hashlib.new(digest, client_key).digest(), exchange, digest)
        self.verifier = f"v={b64encode(hmac.digest(server_key, exchange, digest)).decode()}"
        proof = bytes(a ^ b for a, b in zip(client_key, signature, strict=True))
        return f"{final},p={b64encode(proof).decode()}"
