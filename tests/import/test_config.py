"""`rookery import config` gives a file that Rookery accepts. The crate's own tests check single options."""

import json
import ssl
import tomllib
from pathlib import Path
from unittest import TestCase

import scenario as s
from pykit.certificates import Authority
from pykit.client import Client
from pykit.rookery import Rookery
from servers import COMMAND_TIMEOUT, HOST

DEBIAN_DEFAULT = Path("/usr/share/ejabberd/ejabberd.yml.example")

MANY_OPTIONS = """
hosts: [one.test, ldap.test, program.test, guest.test]
certfiles: [server.pem]
trusted_proxies: [127.0.0.1]
registration_timeout: 10 min
negotiation_timeout: 60
resource_conflict: closenew
s2s_timeout: 1 hour
s2s_access: {deny: {server_glob: "*.spam.test"}, allow: all}
sql_password: database-secret
acme: {contact: "mailto:root@one.test"}
acl: {admin: {user: alice@one.test}}
access_rules: {configure: {allow: admin}, local: {allow: {user_regexp: ""}}}
shaper_rules: {hard_upload_quota: 500}
listen:
  - {port: 5222, module: ejabberd_c2s, max_stanza_size: 4096}
  - {port: 5270, module: ejabberd_s2s_in, tls: true}
  - {port: 5347, module: ejabberd_service, hosts: {irc.one.test: {password: component-secret}}}
  - {port: 5280, module: ejabberd_http, request_handlers: {/api/v2: mod_http_api, /chat: mod_conversejs}}
host_config:
  ldap.test:
    auth_method: [ldap, jwt]
    jwt_key: key.jwk
    ldap_base: o=test
    ldap_uids: {mail: "%u@%d"}
    ldap_filter: (member=%u)
  program.test: {auth_method: external, extauth_program: /bin/cat -u, extauth_pool_size: 2}
  guest.test: {auth_method: anonymous}
modules:
  mod_block_strangers: {allow_local_users: false}
  mod_client_state: {queue_presence: false, queue_chat_states: false}
  mod_disco: {server_info: [{modules: all, name: abuse-addresses, urls: ["mailto:abuse@one.test"]}]}
  mod_fail2ban: {c2s_max_auth_failures: 5, c2s_auth_ban_lifetime: 1 hour}
  mod_http_upload: {put_url: "https://files.one.test/@HOST@", max_size: 1000000}
  mod_http_upload_quota: {max_days: 30}
  mod_invites: {access_create_account: local, landing_page: auto, max_invites: 5}
  mod_mam: {default: always}
  mod_muc:
    history_size: 5
    max_users: 500
    access_admin: configure
    max_user_conferences: 20
    min_presence_interval: 4
    default_room_options:
      {anonymous: false, allowpm: none, title: Room, description: New, lang: de, max_users: 37,
       password_protected: true, password: room-secret}
  mod_muc_rtbl: {rtbl_server: lists.test}
  mod_pres_counter: {}
  mod_proxy65: {hostname: proxy.one.test}
  mod_pubsub: {max_items_node: 10}
  mod_push: {include_sender: true}
  mod_push_keepalive: {resume_timeout: 72 hours}
  mod_register:
    {access: {allow: {user_regexp: "^[a-z]+$"}}, password_strength: 32, registration_watchers: [alice@one.test]}
  mod_stream_mgmt: {resume_timeout: 0, ack_timeout: 30}
  mod_stun_disco:
    secret: turn-secret
    credentials_lifetime: 12 hours
    services: [{host: "::1", port: 3478, transport: udp}, {host: one.test, port: 5349, type: turns, transport: tcp}]
  mod_vcard: {search: true, matches: 10}
  mod_version: {show_os: true}
"""


class Configuration(TestCase):
    def setUp(self):
        self.server = Rookery(listeners=None)
        self.addCleanup(self.server.close)
        self.server.command_timeout = COMMAND_TIMEOUT
        self.authority = Authority(self.server.directory)
        identity = self.authority.issue(HOST)
        self.server.write("server.pem", identity.key.read_text() + identity.certificate.read_text())

    def translate(self, yaml):
        """Replaces the server's configuration, checks it, and returns its text."""
        toml = self.server.ctl("import", "config", self.server.write("ejabberd.yml", yaml))
        self.server.write("rookery.toml", toml.replace("/var/lib/rookery", "data"))
        self.server.ctl("check-config")
        return toml

    def test_debians_default_serves_a_client(self):
        yaml = DEBIAN_DEFAULT.read_text().replace("/etc/ejabberd/ejabberd.pem", "server.pem")
        # The machine may have no IPv6.
        toml = self.translate(yaml.replace("localhost", HOST).replace('"::"', "127.0.0.1"))
        self.assertIn("modules.mod_mqtt: no counterpart", toml)
        self.server.add_accounts([s.ALICE], "password")
        self.server.start()
        with Client(5223, s.ALICE, ssl.create_default_context(cafile=self.authority.certificate)) as client:
            client.log_in_sasl2("PLAIN", b"\0alice\0password")

    def test_many_options_pass_the_check(self):
        self.server.write("key.jwk", json.dumps({"kty": "oct", "k": "A" * 44}))
        toml = self.translate(MANY_OPTIONS)
        self.assertNotRegex(toml, "(?m)^#.*-secret|database-secret")
        settings = tomllib.loads(toml)
        self.assertNotIn("store", settings)
        self.assertEqual([it["registration"] for it in settings["host"]], [True, False, False, False])
