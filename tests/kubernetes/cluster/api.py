"""Access to the API server. Reads use HTTP, because polling with kubectl costs too much CPU time."""

import http.client
import json
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from commands import Failure, run

from cluster.pki import KeyPair

ADDRESS = "10.77.0.1"
PORT = 6443
STREAM_TIMEOUT = 24 * 3600

Object = dict[str, Any]


class Api:
    def __init__(self, authority: Path, user: KeyPair) -> None:
        self._tls = ssl.create_default_context(cafile=authority)
        self._tls.load_cert_chain(user.certificate, user.key)

    def get(self, path: str) -> Object:
        result: Object = json.loads(b"".join(self.lines(path, timeout=20)))
        return result

    def items(self, path: str) -> list[Object]:
        return list(self.get(path)["items"])

    def lines(self, path: str, timeout: float = STREAM_TIMEOUT) -> Iterator[bytes]:
        """Yields the lines of a response as they arrive, for watches and logs."""
        connection = http.client.HTTPSConnection(ADDRESS, PORT, context=self._tls, timeout=timeout)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != 200:
                raise Failure(f"GET {path}: {response.status} {response.read(300)!r}")
            yield from response
        except (OSError, http.client.HTTPException) as error:
            raise Failure(f"GET {path}: {error!r}") from None
        finally:
            connection.close()


def apply(*objects: Object) -> None:
    run("kubectl", "apply", "--filename=-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def secret(namespace: str, name: str, data: dict[str, str]) -> Object:
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data}


def ready_condition(resource: Object) -> Object | None:
    """Returns the Ready condition of a pod or node if it is true."""
    conditions = resource["status"].get("conditions", [])
    return next((each for each in conditions if each["type"] == "Ready" and each["status"] == "True"), None)
