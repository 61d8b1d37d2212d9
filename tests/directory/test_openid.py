"""The recipe for OpenID providers, on oidc-provider."""

import json
from base64 import b64decode, urlsafe_b64decode
from pathlib import Path
from urllib.request import urlopen

from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicNumbers
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from pykit.certificates import Authority
from pykit.client import SASL
from pykit.processes import TIMEOUT, is_listening

from directory.fixture import HOST, SERVICE_PASSWORD, DirectoryTest, recipe
from directory.tokens import encode, hs256

ISSUER = f"https://id.{HOST}"
FORMATS = ("jwt", "opaque")


class OpenId(DirectoryTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        node, identity = cls.process(), cls.authority.issue(f"id.{HOST}")
        node.spawn(
            "node", Path(__file__).with_name("provider.mjs"), identity.certificate, identity.key, SERVICE_PASSWORD
        )
        node.wait_ready(lambda: is_listening(443))
        wrong_ca = recipe("openid", ca=str(Authority(cls.files).certificate))
        cls.serve({HOST: recipe("openid"), "example.net": recipe("openid"), "wrong-ca.example": wrong_ca})

    def provider(self, action, **arguments):
        with urlopen(f"{ISSUER}/test/{action}", json.dumps(arguments).encode(), TIMEOUT, context=self.tls) as response:
            return response.read().decode()

    def token(self, user="alice", **options):
        return self.provider("issue", user=user, **options)

    def assert_outcome(self, token, outcome, user="alice"):
        self.assertEqual([self.attempt(user, token), self.connect(user).bearer(token)], [outcome, outcome])

    def test_a_jwt_is_verified_with_discovered_keys(self):
        self.assertEqual(self.connect("alice").mechanisms, {"PLAIN", "OAUTHBEARER"})
        self.assert_outcome(self.token(), "success")
        self.assertEqual(self.connect("alice").fast(self.login("alice", self.token())), "success")

    def test_an_opaque_token_works_until_it_is_revoked(self):
        token = self.token(format="opaque")
        self.assertNotIn(".", token)
        self.assert_outcome(token, "success")
        self.provider("revoke", token=token)
        self.assert_outcome(token, "not-authorized")

    def test_a_new_key_works_at_once_and_a_withdrawn_one_stops(self):
        old = self.token(alg="ES256")
        self.login("alice", old)
        for outcome in ("success", "not-authorized"):
            self.provider("rotate")
            self.login("alice", self.token(alg="ES256"))
            self.assertEqual(self.attempt("alice", old), outcome)

    def test_known_keys_outlast_an_outage(self):
        self.login("alice", self.token())
        self.provider("outage", down=True)
        self.addCleanup(self.provider, "outage", down=False)
        self.provider("rotate")
        self.assertEqual(self.attempt("alice", self.token(alg="ES256")), "temporary-auth-failure")
        self.assert_outcome(self.token(format="opaque"), "temporary-auth-failure")
        self.assert_outcome(self.token(), "success")

    def test_an_unverified_provider_is_an_outage(self):
        for kind in FORMATS:
            token = self.token(format=kind, audience="xmpp:wrong-ca.example")
            self.assertEqual(self.attempt("alice@wrong-ca.example", token), "temporary-auth-failure")

    def test_oauthbearer_fails_in_three_steps_rfc7628_s3_2(self):
        client = self.connect("alice")

        def begin(token):
            client.send(
                f"<auth xmlns='{SASL}' mechanism='OAUTHBEARER'>{client.encode(client.bearer_message(token))}</auth>"
            )

        error = {"status": "invalid_token", "openid-configuration": f"{ISSUER}/.well-known/openid-configuration"}
        for token in ("", "an-unknown-token"):
            begin(token)
            self.assertEqual(json.loads(b64decode(client.receive("challenge").text)), error)
            client.send(f"<response xmlns='{SASL}'>AQ==</response>")
            client.receive("failure", "not-authorized")
        begin(self.token())
        client.receive("success")

    def test_the_key_decides_the_algorithm_rfc8725_s3_1(self):
        with urlopen(f"{ISSUER}/jwks", timeout=TIMEOUT, context=self.tls) as response:
            jwk = json.load(response)["keys"][0]
        key = RSAPublicNumbers(*(int.from_bytes(urlsafe_b64decode(jwk[it] + "==")) for it in "en")).public_key()
        claims = self.token().split(".")[1]
        tokens = {
            "none": f"{encode({'alg': 'none', 'kid': 'rsa'})}.{claims}.",
            "HS256": hs256(key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo), claims, kid="rsa"),
            "PS256": self.token(alg="PS256"),
        }
        for algorithm, token in tokens.items():
            self.assertEqual(self.attempt("alice", token), "not-authorized", algorithm)

    def test_changed_claims_are_refused(self):
        header, _, signature = self.token("bob").split(".")
        self.assert_outcome(f"{header}.{self.token().split('.')[1]}.{signature}", "not-authorized")

    def test_another_issuer_with_the_same_key_is_refused(self):
        token = self.token(issuer=f"{ISSUER}/other")
        self.assert_outcome(token, "not-authorized")
        self.assertIn("expected jwt.issuer", self.check(f"alice@{HOST}", token))

    def test_a_token_for_another_audience_host_or_user_is_refused(self):
        for kind in FORMATS:
            with self.subTest(kind):
                self.assert_outcome(self.token(format=kind, audience="mail"), "not-authorized")
                self.assert_outcome(self.token("bob", format=kind), "not-authorized")
                self.assert_outcome(self.token("alice@example.net", format=kind), "not-authorized")
                token = self.token(format=kind, audience="xmpp:example.net")
                self.assert_outcome(token, "not-authorized")
                self.assert_outcome(token, "success", "alice@example.net")
