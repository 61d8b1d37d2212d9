"""Issues the JWTs of benchmark accounts."""

import json
import subprocess
import time
from base64 import urlsafe_b64encode
from pathlib import Path

from accounts import HOST

ISSUER = "https://id.example.org"
#: Brings a token to about 1,250 bytes, the size of Keycloak's.
TOKEN_PADDING = "x" * 490


class TokenIssuer:
    """Signs RS256 tokens with a new key of 2048 bits."""

    def __init__(self, directory: Path):
        self.key, public = directory / "issuer.key", directory / "issuer.pem"
        subprocess.run(["openssl", "genrsa", "-out", self.key, "2048"], check=True, capture_output=True)
        subprocess.run(["openssl", "pkey", "-in", self.key, "-pubout", "-out", public], check=True)
        self.rookery_settings = f'[directory.jwt]\nkey_file = "{public}"\nissuer = "{ISSUER}"\naudience = ["{HOST}"]\n'

    def token(self, user: str) -> str:
        now = int(time.time())
        claims = {"iss": ISSUER, "aud": HOST, "sub": user, "jid": f"{user}@{HOST}", "iat": now, "exp": now + 86400}
        parts = [{"alg": "RS256", "typ": "JWT"}, claims | {"padding": TOKEN_PADDING}]
        signed = b".".join(urlsafe_b64encode(json.dumps(it).encode()).rstrip(b"=") for it in parts)
        signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", self.key], input=signed)
        return (signed + b"." + urlsafe_b64encode(signature).rstrip(b"=")).decode()
