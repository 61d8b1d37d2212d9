"""Moves from Prosody."""

from unittest import TestCase

import answers
from pykit.postgres import USER
from servers import Postgres, Prosody
from test_move import Move


class Files(Move, TestCase):
    @classmethod
    def start_old(cls):
        server = Prosody(cls)
        server.start()
        return server

    @classmethod
    def sources(cls):
        return [(cls.old.data,)]

    @classmethod
    def export(cls):
        cls.xep0227 = cls.old.xep0227()

    def test_xep0227(self):
        topics = ["login", "roster", "requests", "vcard", "private XML", "archive", "PEP"]
        self.assert_same(answers.ask(self.started_after(("import", self.xep0227))), topics)


class Sqlite(Move, TestCase):
    @classmethod
    def start_old(cls):
        server = Prosody(cls, vcard="vcard", storage="sql", sql={"driver": "SQLite3", "database": "prosody.sqlite"})
        server.start()
        return server

    @classmethod
    def sources(cls):
        return [(cls.old.data / "prosody.sqlite",)]


class PostgreSql(Move, TestCase):
    @classmethod
    def start_old(cls):
        cls.postgres = Postgres(cls)
        cls.url = cls.postgres.create("old")
        database = {"driver": "PostgreSQL", "database": "old", "username": USER, "host": "127.0.0.1"}
        server = Prosody(cls, storage="sql", sql=database | {"port": cls.postgres.port})
        server.start()
        return server

    @classmethod
    def sources(cls):
        return [(cls.url, "--uploads", cls.old.data)]

    @classmethod
    def export(cls):
        cls.dump = cls.postgres.dump("old")

    def test_pg_dump(self):
        self.assert_same(answers.ask(self.started_after(("import", self.dump, "--uploads", self.old.data))))
