"""Release 0.2.0 stored one id for each external account, and did not say which source it came from."""

import os
from pathlib import Path
from uuid import NAMESPACE_URL, uuid5

from directory.slapd import person
from directory.sources import SourcesTest, token
from pykit import programs
from pykit.rookery import Rookery

#: The JID of each owner, and whether the first login is by token.
OWNERS = {
    "ann@jwt.example": True,
    r"o\27brien@jwt.example": True,
    "bob@ldap.example": False,
    "cyd@both.example": True,
    "dan@both.example": False,
    "eve@grows.example": True,
    "fay@grows.example": True,
    "gus@grows.example": True,
}


def own_token(jid):
    name = jid.partition("@")[0]
    profile = {"email": "private@home.example"} | ({"name": "Gus"} if name == "gus" else {})
    # Many providers use UUIDs, which look like those of LDAP.
    return token(name, str(uuid5(NAMESPACE_URL, jid)), **profile)


def other_token(jid):
    return token(jid.partition("@")[0], "another id")


class Directories(SourcesTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.previous = Path(os.environ["RELEASE_0_2_0"]).absolute()
        cls.server = cls.enterClassContext(Rookery(cls.files, cls.config("jwt"), None, cls.previous))
        cls.tls.load_verify_locations(cls.server.development_ca)

    @classmethod
    def config(cls, *growing):
        sources = {"jwt": ["jwt"], "ldap": ["ldap"], "both": ["jwt", "ldap"], "grows": growing}
        hosts = {f"{host}.example": cls.directory(*it, recheck_seconds=1) for host, it in sources.items()}
        return f"shutdown.grace_seconds = 0\n{cls.configuration(hosts)}"

    def restart(self, binary, *growing):
        self.doCleanups()
        self.assertEqual(self.server.shut_down(), 0)
        self.server.binary = binary
        self.server.config.write_text(self.config(*growing))
        self.server.start()

    def assert_outcomes(self, expected, jids, secret=lambda _: None):
        self.assertEqual({it: self.outcome(it, secret(it)) for it in jids}, dict.fromkeys(jids, expected))

    def assert_owners_log_in(self):
        for jid, by_token in OWNERS.items():
            self.assertEqual(self.outcome(jid, own_token(jid) if by_token else None), "diary", jid)

    def email(self, jid):
        reader = f"witness@{jid.partition('@')[2]}"
        client = self.login(reader, None if "@ldap" in jid else own_token(reader))
        return client.request("get", "<vCard xmlns='vcard-temp'/>", jid).findtext(".//{*}USERID")

    def test_owners_keep_their_accounts_through_an_upgrade_and_a_rollback(self):
        self.ldap.add_users("bob", "cyd", "dan", "eve", "fay", "gus", "leaver", "reused")
        clients = [self.login(jid, own_token(jid) if by_token else None) for jid, by_token in OWNERS.items()]
        reused = ["reused@ldap.example", "reused@both.example"]
        for client in (*clients, *map(self.login, reused)):
            self.write_diary(client)
        self.assertEqual(self.email("ann@jwt.example"), "private@home.example")
        leaver = self.login("leaver@ldap.example")
        self.ldap.delete(person("leaver"))
        self.assert_logged_out(leaver)

        self.restart(programs.rookery(), "jwt")
        # These come before any login of an owner, which rewrites the record.
        with self.subTest("vCards"):
            emails = [self.email(it) for it in ("ann@jwt.example", "bob@ldap.example", "cyd@both.example")]
            self.assertEqual(emails, [None, "bob@mail.example", "cyd@mail.example"])
        with self.subTest("leavers"):
            self.eventually(lambda: self.command("user", "list", "ldap.example", "--left").split(), [leaver.jid])
        with self.subTest("second persons"):
            self.assert_outcomes("account-disabled", ["ann@jwt.example", r"o\27brien@jwt.example"], other_token)
            self.assertEqual(self.outcome(r"o\27brien@jwt.example", token("o'brien", "another id")), "account-disabled")
            self.ldap.delete(person("reused"))
            self.ldap.add_users("reused")
            self.assert_outcomes("account-disabled", reused)
            self.assert_outcomes("account-disabled", reused[1:], other_token)
        for client in (it for it in clients if it.host != "grows.example"):
            self.assertEqual(self.connect(client.jid).fast(client), "success", client.jid)
        # The records of Fay and Gus are still the old ones when LDAP is added.
        self.assert_outcomes("diary", ["eve@grows.example"], own_token)

        self.restart(programs.rookery(), "jwt", "ldap")
        grown, both = ([it for it in OWNERS if host in it] for host in ("@grows", "@both"))
        with self.subTest("LDAP is added"):
            self.assert_outcomes("account-disabled", grown, other_token)
            # With a UUID and a display name, a record could be from LDAP. Only the owner's token settles that.
            self.assert_outcomes("diary", ["gus@grows.example"], own_token)
            self.assert_outcomes("diary", grown + both)
            self.assert_outcomes("account-disabled", grown, other_token)
            self.assert_outcomes("diary", grown + both, own_token)
            self.assert_outcomes("account-disabled", grown + both, other_token)
        self.assert_owners_log_in()

        self.restart(self.previous, "jwt", "ldap")
        with self.subTest("rollback"):
            self.assert_owners_log_in()
            self.assert_outcomes("account-disabled", ["ann@jwt.example"], other_token)
            self.assert_outcomes("account-disabled", reused)

        self.restart(programs.rookery(), "jwt", "ldap")
        # Release 0.2.0 has dropped the second id from the records that it rewrote, so they learn it again.
        self.assert_outcomes("diary", grown + both, own_token)
        self.assert_owners_log_in()
        self.assert_outcomes("account-disabled", grown + both, other_token)
