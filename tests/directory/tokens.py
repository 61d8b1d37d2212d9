"""Builds JWTs."""

import hmac
import json
from base64 import urlsafe_b64encode


def encode(part: bytes | dict[str, object]) -> str:
    return urlsafe_b64encode(part if isinstance(part, bytes) else json.dumps(part).encode()).decode().rstrip("=")


def hs256(key: bytes, encoded_claims: str, **header: str) -> str:
    signed = f"{encode({'alg': 'HS256', **header})}.{encoded_claims}"
    return f"{signed}.{encode(hmac.digest(key, signed.encode(), 'sha256'))}"
