"""An extauth program on the library ejabberd-extauth. Its argument is a folder with a password file for each JID.

Some user names make it misbehave.
"""

import logging
import os
import select
import sys
from pathlib import Path

from ejabberd_extauth import ExtAuth, ExtAuthHandler

USERS = Path(sys.argv[1])
YES = b"\0\2\0\1"


class Handler(ExtAuthHandler):  # type: ignore[misc]
    name = "rookery-test"

    def auth(self, user: str, server: str, password: str) -> bool:
        match user:
            case "late":
                # Answers at the worst time: when the next request arrives.
                select.select([sys.stdin], [], [])
            case "noisy":
                print("connecting to the database", flush=True)
            case "double":
                sys.stdout.buffer.write(YES)
            case "exit":
                os._exit(1)
            case _:
                return self.is_user(user, server) and (USERS / f"{user}@{server}").read_text() == password
        return True

    def is_user(self, user: str, server: str) -> bool:
        return (USERS / f"{user}@{server}").exists()


# The library then prints each request, with its password, to standard error.
logging.basicConfig(level=logging.DEBUG)
ExtAuth(Handler).run()
