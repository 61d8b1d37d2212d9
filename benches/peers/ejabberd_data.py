"""Generates an ejabberd database, before and after 1 % of changes. Each row is a function of its number."""

import subprocess
from base64 import b64encode
from dataclasses import dataclass
from pathlib import Path

from accounts import HOST, ITERATIONS, scram_secrets
from stores import Postgres

DATABASE = "ejabberd"
SCHEMA = Path("/usr/share/ejabberd/sql/pg.new.sql")
#: 2025-01-01 and 180 days, in microseconds.
START, SPAN = 1_735_689_600 * 10**6, 180 * 86_400 * 10**6
ROOM_OPTIONS = "{persistent,true},{public,true},{anonymous,true},{members_only,false},{mam,true}"

# A tenth of the messages are in rooms. The busiest 1 % of the owners have a tenth of the messages.
ARCHIVE = """
SELECT CASE WHEN in_room THEN room ELSE 'user' || owner END, '{host}', {start} + n * {step}, peer || '/phone', peer,
    concat('<message xml:lang=''en'' to=''', CASE WHEN in_room THEN room ELSE 'user' || owner || '@{host}' END,
        ''' from=''', peer, '/phone'' type=''', kind, ''' id=''', id, ''' xmlns=''jabber:client''>',
        '<origin-id xmlns=''urn:xmpp:sid:0'' id=''', id, '''/><body>', body, '</body></message>'),
    body, n, kind, CASE WHEN in_room THEN split_part(peer, '@', 1) ELSE '' END, timestamp '2025-01-01'
FROM (
    SELECT n, owner, n % 10 = 0 AS in_room, CASE WHEN n % 10 = 0 THEN 'groupchat' ELSE 'chat' END AS kind,
        'room' || owner / 100 || '@conference.{host}' AS room, to_hex(hashint8extended(n, 1)) AS id,
        'user' || (owner + 1 + n % 3) % {accounts} || '@{host}' AS peer,
        n || repeat(' see you at the station', 1 + (n % 7)::int) AS body
    FROM (
        SELECT n, floor({accounts} * ((hashint8(n) & 2147483647) / 2147483648::float) ^ 2)::int AS owner
        FROM (SELECT generate_series({first}::bigint, {last})) AS _ (n) OFFSET 0
    ) AS _ OFFSET 0
) AS _ WHERE NOT ({is_deleted})
"""

# Nothing writes to the source during a pass, so it needs no WAL, and only the index by owner.
LEAN_ARCHIVE = r"""
SELECT 'DROP INDEX ' || indexname FROM pg_indexes WHERE tablename = 'archive' \gexec
ALTER TABLE archive SET UNLOGGED;
"""


@dataclass(frozen=True)
class Installation:
    """The changes are 1 % new messages; of the accounts, 0.8 % change, 0.1 % are new and 0.1 % are deleted.

    Half of the offline messages are delivered.
    """

    postgres: Postgres
    messages: int
    accounts: int
    #: Single messages that the changes delete.
    deleted_messages: int

    def is_deleted(self, number: str) -> str:
        step = max(self.messages // max(self.deleted_messages, 1), 1)
        return f"({number} % {step} = {number} / {step} % {step} AND {number} < {step * self.deleted_messages})"

    def archive(self, changed: bool, first: int = 0) -> str:
        return ARCHIVE.format(
            host=HOST,
            start=START,
            step=SPAN // self.messages,
            accounts=self.accounts,
            first=first,
            last=self.messages - 1 + changed * self.messages // 100,
            is_deleted=f"{changed} AND (NOT in_room AND owner % 1000 = 999 OR {self.is_deleted('n')})",
        )

    def other_tables(self, changed: bool) -> dict[str, str]:
        """The query for each table's rows."""
        salt, stored_key, server_key = (b64encode(it).decode() for it in scram_secrets())
        last = self.accounts - 1 + changed * self.accounts // 1000
        users = f"generate_series(0, {last}) AS n WHERE NOT ({changed} AND n % 1000 = 999)"
        owner, created = f"'user' || n, '{HOST}'", "timestamp '2025-01-01'"
        offline = (
            f"<message to='user%s@{HOST}' from='user0@{HOST}/phone' type='chat' xmlns='jabber:client'>"
            "<delay xmlns='urn:xmpp:delay' stamp='2025-06-29T12:00:00Z'/><body>Call me</body></message>"
        )
        options = f'[{ROOM_OPTIONS},{{affiliations,[{{{{<<"user0">>,<<"{HOST}">>,<<>>}},{{owner,<<>>}}}}]}}]'
        return {
            "muc_room": f"""SELECT 'room' || n, 'conference.{HOST}', '{HOST}', '{options}', {created}
                FROM generate_series(0, {(self.accounts - 1) // 100}) AS n""",
            "rosterusers": f"""SELECT {owner}, 'user' || (n + step + {self.accounts}) % {self.accounts} || '@{HOST}',
                CASE WHEN {changed} AND n % 125 = 7 THEN 'Renamed' ELSE 'Contact' END, 'B', 'N', '', 'N', '', 'item',
                {created} FROM unnest(ARRAY[-3, -2, -1, 1, 2, 3]) AS step, {users}""",
            "spool": f"""SELECT {owner}, format($${offline}$$, n), n, {created}
                FROM {users} AND n % {200 if changed else 100} = 50""",
            "users": f"SELECT {owner}, '{stored_key}', '{server_key}', '{salt}', {ITERATIONS}, {created} FROM {users}",
        }

    def create_schema(self) -> None:
        self.postgres.sql("postgres", f"CREATE DATABASE {DATABASE}")
        self.postgres.sql(DATABASE, SCHEMA.read_text() + LEAN_ARCHIVE)

    def fill(self, changed: bool) -> None:
        """Fills the database, or applies the changes to it."""
        statements = [f"TRUNCATE {it}; INSERT INTO {it} {rows}" for it, rows in self.other_tables(changed).items()]
        statements += [
            f"DELETE FROM archive WHERE username LIKE 'user%999' OR {self.is_deleted('id')}",
            f"INSERT INTO archive {self.archive(changed, self.messages if changed else 0)}",
            "VACUUM ANALYZE",
        ]
        if not changed:
            statements.append("CREATE INDEX ON archive (server_host, username, timestamp)")
        self.postgres.sql(DATABASE, ";\n".join(statements))

    def dump(self, changed: bool, path: Path) -> None:
        """Writes pg_dump's output for the empty database with the rows put in, so that they take disk space once."""
        url, tables = self.postgres.url(DATABASE), self.other_tables(changed) | {"archive": self.archive(changed)}
        with path.open("w") as file:
            for line in subprocess.check_output(["pg_dump", url], text=True).splitlines():
                print(line, file=file, flush=True)
                if rows := tables.get(line.removeprefix("COPY public.").partition(" ")[0]):
                    subprocess.run(["psql", "-Xqc", f"COPY ({rows}) TO STDOUT", url], stdout=file, check=True)
