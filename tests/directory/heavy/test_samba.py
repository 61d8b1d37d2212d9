"""The Active Directory recipe, on a Samba domain controller with the certificate that it generates."""

import shutil
import time
from base64 import b64encode

from directory.fixture import HOST, SERVICE_PASSWORD, DirectoryTest, password, recipe, run
from pykit.processes import is_listening

BASE = "DC=example,DC=org"
START_TIMEOUT = 300


def dn(name):
    return f"CN={name},CN=Users,{BASE}"


def person(user):
    """As usual in Active Directory, the DN has a display name with a comma."""
    return dn(rf"User\, {user} (staff)")


def unicode_password(text):
    return "unicodePwd:: " + b64encode(f'"{text}"'.encode("utf-16-le")).decode()


class ActiveDirectory(DirectoryTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        samba = cls.process()
        (samba.directory / "etc").mkdir()
        home, config = samba.directory, samba.write("etc/smb.conf", "")
        options = (
            "interfaces=127.0.0.1",
            "bind interfaces only=yes",
            f"pid directory={home}",
            f"ncalrpc dir={home}/rpc",
            f"log file={home}/log",
            "vfs objects=dfs_samba4 acl_xattr xattr_tdb",
        )
        run(
            *("samba-tool", "domain", "provision", "-s", config, f"--targetdir={home}", "--server-role=dc"),
            *(f"--realm={HOST}", "--domain=EXAMPLE", "--host-name=dc1", "--host-ip=127.0.0.1", "--dns-backend=NONE"),
            f"--adminpass={password('root')}",
            *(f"--option={it}" for it in options),
        )
        samba.spawn("samba", "--interactive", "-s", config, "--model=single", "--option=server services=ldap")
        samba.wait_ready(lambda: is_listening(636), START_TIMEOUT)
        shutil.copy(home / "private/tls/ca.pem", cls.files / "directory-ca.pem")
        cls.add(dn("rookery"), "user", "rookery", "userAccountControl: 66048", unicode_password(SERVICE_PASSWORD))
        cls.add_group("Staff")
        cls.add_group("Chat", dn("Staff"))
        cls.add_user("Witness")
        cls.serve(
            {
                HOST: recipe("ad", recheck_seconds=2),
                "starttls.example": recipe("ad", ldap={"servers": [f"ldap://dc1.{HOST}"]}),
                "pinned.example": recipe("ad", ca=str(home / "private/tls/cert.pem")),
                "wrong-ca.example": recipe("ad", ca=str(cls.authority.certificate)),
                "wrong-name.example": recipe("ad", ldap={"servers": [f"ldaps://alias.{HOST}"]}),
                "no-tls.example": recipe("ad", ldap={"servers": [f"ldap://dc1.{HOST}"], "starttls": False}),
            }
        )

    @classmethod
    def ldap(cls, *command, text=""):
        login = ("-xH", f"ldaps://dc1.{HOST}", "-D", f"Administrator@{HOST}", "-w", password("root"))
        return run("env", f"LDAPTLS_CACERT={cls.files}/directory-ca.pem", command[0], *login, *command[1:], text=text)

    @classmethod
    def change(cls, entry, kind, *lines):
        cls.ldap("ldapmodify", text="\n".join([f"dn: {entry}", f"changetype: {kind}", *lines, ""]))

    @classmethod
    def modify(cls, entry, line, action="replace"):
        cls.change(entry, "modify", f"{action}: {line.partition(':')[0]}", line)

    @classmethod
    def add(cls, entry, kind, name, *lines):
        cls.change(entry, "add", f"objectClass: {kind}", f"sAMAccountName: {name}", *lines)

    @classmethod
    def add_group(cls, name, *members):
        cls.add(dn(name), "group", name, *(f"member: {it}" for it in members))

    @classmethod
    def add_user(cls, user):
        details = (f"displayName: User {user}", f"mail: {user}@mail.example", "userAccountControl: 512")
        cls.add(person(user), "user", user, *details, unicode_password(password(user.lower())))
        cls.modify(dn("Staff"), f"member: {person(user)}", "add")

    def new_session(self, user):
        self.add_user(user)
        return self.login(user)

    def test_a_search_from_the_root_skips_referrals(self):
        self.assertIn("\nref: ", self.ldap("ldapsearch", "-b", BASE, "(sAMAccountName=witness)"))
        client = self.login("witness")
        self.assertEqual(client.vcard(client.jid), ["User Witness", "Witness@mail.example"])
        self.assertEqual(self.connect("witness").fast(client), "success")
        self.assertEqual(self.attempt("witness", "a wrong password"), "not-authorized")
        self.assertEqual(self.attempt("nobody"), "not-authorized")

    def test_the_generated_certificate_is_verified(self):
        self.login("witness@starttls.example")
        self.login("witness@pinned.example")
        for host, error in (("wrong-ca", "certificate"), ("wrong-name", "certificate"), ("no-tls", "encryption")):
            with self.subTest(host):
                self.assertEqual(self.attempt(f"witness@{host}.example"), "temporary-auth-failure")
                self.assertIn(error, self.check(f"witness@{host}.example", password("witness")))

    def test_disabled_and_expired_users_are_logged_out(self):
        for user, attribute, value in (
            ("disabled", "userAccountControl", 514),
            ("expired", "accountExpires", 13 * 10**16),
        ):
            with self.subTest(user):
                client = self.new_session(user)
                self.modify(person(user), f"{attribute}: {value}")
                self.assert_logged_out(client)
                self.assertEqual(self.attempt(user), "not-authorized")
                self.assertIn(f"disabled by {attribute}", self.check(client.jid, password(user)))

    def test_a_reset_logs_out_and_the_old_password_earns_no_lasting_token(self):
        client = self.new_session("reset")
        self.modify(person("reset"), unicode_password("The new passw0rd"))
        self.assert_logged_out(client)
        self.login("reset", "The new passw0rd")
        self.assertLessEqual(self.login("reset").fast_expiry, time.time() + 3600)

    def test_leaving_a_nested_login_group_logs_out(self):
        client = self.new_session("leaver")
        self.modify(dn("Staff"), f"member: {person('leaver')}", "delete")
        self.assert_logged_out(client)
        self.assertEqual(self.attempt("leaver"), "not-authorized")

    def test_nested_groups_become_rosters_without_computers(self):
        client, computer = self.new_session("lead"), f"CN=DC1,OU=Domain Controllers,{BASE}"
        self.modify(dn("Staff"), f"member: {computer}", "add")
        self.add_group("Inner", person("Witness"), computer)
        self.add_group("Team Sales", person("lead"), dn("Inner"))
        self.eventually(client.roster, {"witness": {"Team Sales"}})

    def test_a_reused_name_is_refused(self):
        client = self.new_session("reused")
        self.change(person("reused"), "delete")
        self.add_user("reused")
        self.assert_logged_out(client)
        self.assertEqual(self.attempt("reused"), "account-disabled")
