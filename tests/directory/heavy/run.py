#!/usr/bin/env python3
"""Tests accounts from Samba's Active Directory and from Keycloak."""

import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parents[1]))

from pykit.runner import Suite, main  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["java", "ldapmodify", "ldapsearch", "mount", "openssl", "samba", "samba-tool"],
    # Samba gives its files to other users.
    real_root=True,
    # The recipes use the default ports.
    private_network=True,
)

if __name__ == "__main__":
    sys.exit(main(SUITE))
