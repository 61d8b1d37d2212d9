"""The SIP gateway: its settings, ports, Service and NetworkPolicy, and the values that the chart refuses."""

import json
import tomllib
import unittest

from chart import all_pods, network_policy, notes, of_kind, pods, render, template
from test_config import configuration

DOMAIN = {"name": "sip.example.org", "proxy": "192.0.2.7:5060"}
LOAD_BALANCER = "--set=service.sip.type=LoadBalancer"


def domain(**fields):
    """The argument that sets one SIP domain."""
    return f"--set-json=sip.domains={json.dumps([DOMAIN | fields])}"


def settings(objects):
    return tomllib.loads(configuration(objects))["sip"]


def service(objects):
    (found,) = [it for it in of_kind(objects, "Service") if it["metadata"]["name"] == "chat-rookery-sip"]
    return found["spec"]


def ingress(objects):
    """The NetworkPolicy peers of each SIP port and protocol."""
    rules = network_policy(objects)["spec"]["ingress"]
    return {
        (port["port"], port.get("protocol", "TCP")): rule["from"]
        for rule in rules
        for port in rule["ports"]
        if port["port"] in (5060, 5061)
    }


def blocks(*ranges):
    return [{"ipBlock": {"cidr": it}} for it in ranges]


class Sip(unittest.TestCase):
    def test_it_is_off_without_a_domain(self):
        default = template("alone").stdout
        self.assertNotRegex(default, r"(?i)\bsips?\b|506[01]")
        self.assertEqual(template("alone", "--set=sip.tls=true,sip.caSecret=ca", LOAD_BALANCER).stdout, default)
        # A release of an older chart has none of these values.
        self.assertEqual(template("alone", "--set=sip=null,service.sip=null").stdout, default)
        self.assertEqual(notes("alone", "--set=sip=null,service.sip=null"), notes("alone"))

    def test_a_domain_is_enough(self):
        objects = render("alone", domain())
        wanted = {"address": ["0.0.0.0:5060"], "tls_address": [], "advertise": "chat-rookery-sip.xmpp.svc"}
        self.assertEqual(settings(objects), wanted | {"domain": [DOMAIN]})
        self.assertEqual(service(objects)["type"], "ClusterIP")
        self.assertNotIn("externalTrafficPolicy", service(objects))

    def test_values_become_settings(self):
        fields = {"transport": "tcp", "trusted": ["192.0.2.0/24"], "format": "cpim"}
        more = "--set=sip.advertise=gateway.example.org,config.sip.requests_per_second=50"
        sip = settings(render("alone", domain(**fields, maxMessageBytes=8000), more))
        self.assertEqual(sip["domain"], [DOMAIN | fields | {"max_message_bytes": 8000}])
        self.assertIsInstance(sip["domain"][0]["max_message_bytes"], int)
        self.assertEqual((sip["advertise"], sip["requests_per_second"]), ("gateway.example.org", 50))

    def test_listeners_pods_service_and_policy_have_the_same_ports(self):
        plaintext, tls = {(5060, "UDP"), (5060, "TCP")}, {(5061, "TCP")}
        for arguments, wanted in [
            ([domain()], plaintext),
            ([domain(), "--set=sip.tls=true"], plaintext | tls),
            ([domain(transport="tls"), "--set=sip.tls=true,sip.plaintext=false"], tls),
        ]:
            with self.subTest(arguments=arguments):
                objects = render("alone", *arguments)
                addresses = settings(objects)["address"] + settings(objects)["tls_address"]
                self.assertEqual(set(addresses), {f"0.0.0.0:{port}" for port, _ in wanted})
                ports = [it for it in pods(objects)[1]["containers"][0]["ports"] if it["name"].startswith("sip")]
                self.assertEqual({(it["containerPort"], it["protocol"]) for it in ports}, wanted)
                for key in ("port", "targetPort"):
                    self.assertEqual({(it[key], it["protocol"]) for it in service(objects)["ports"]}, wanted)
                self.assertEqual(set(ingress(objects)), wanted)

    def test_an_external_service_preserves_source_addresses(self):
        for kind in ("NodePort", "LoadBalancer"):
            spec = service(render("alone", domain(), f"--set=service.sip.type={kind}"))
            self.assertEqual((spec["type"], spec["externalTrafficPolicy"]), (kind, "Local"))

    def test_notes_warn_of_an_internal_contact_and_of_hidden_source_addresses(self):
        self.assertNotIn("Set sip.advertise", notes("alone", domain()))
        self.assertIn("Set sip.advertise", notes("alone", domain(), LOAD_BALANCER))
        external = [domain(), LOAD_BALANCER, "--set=sip.advertise=192.0.2.5"]
        self.assertEqual(notes("alone", *external).count("WARNING"), notes("alone").count("WARNING"))
        hidden = notes("alone", *external, "--set=service.sip.externalTrafficPolicy=Cluster")
        self.assertIn("Set service.sip.externalTrafficPolicy to Local", hidden)

    def test_the_ca_bundle_is_mounted(self):
        objects = render("everything", "--set=sip.caKey=bundle.pem")
        self.assertEqual(settings(objects)["authorities"], "/etc/rookery/sip/bundle.pem")
        for spec in all_pods(objects):
            self.assertIn({"name": "sip-ca", "secret": {"secretName": "sip-ca"}}, spec["volumes"])
            mount = {"name": "sip-ca", "mountPath": "/etc/rookery/sip", "readOnly": True}
            self.assertIn(mount, spec["containers"][0]["volumeMounts"])

    def test_only_the_proxies_may_connect(self):
        selector = [{"podSelector": {"matchLabels": {"app": "kamailio"}}}]
        for arguments, wanted in [
            ([domain()], blocks("192.0.2.7/32")),
            ([domain(trusted=["10.0.8.0/24", "10.0.9.1", "10.0.9.1/32"])], blocks("10.0.8.0/24", "10.0.9.1/32")),
            ([domain(proxy="[2001:db8::7]:5060"), "--set=listenAddress=[::]"], blocks("2001:db8::7/128")),
            ([domain(), f"--set-json=networkPolicy.sipFrom={json.dumps(selector)}"], selector),
        ]:
            with self.subTest(arguments=arguments):
                self.assertEqual(list(ingress(render("alone", *arguments)).values()), [wanted, wanted])

    def test_pods_reach_the_proxies(self):
        ports = [{"port": 5070, "protocol": "UDP"}, {"port": 5061, "protocol": "TCP"}]
        self.assertIn({"ports": ports}, network_policy(render("everything"))["spec"]["egress"])

    def test_it_can_be_turned_on_in_a_release_that_lacks_the_defaults(self):
        added = ["sip.plaintext", "sip.tls", "sip.advertise", "sip.caSecret", "sip.caKey", "networkPolicy.sipFrom"]
        absent = [f"--set={it}=null" for it in added]
        for arguments, also in [([], "service.sip"), ([LOAD_BALANCER], "service.sip.externalTrafficPolicy")]:
            with self.subTest(absent=also):
                older = render("alone", domain(), *arguments, *absent, f"--set={also}=null")
                self.assertEqual(older, render("alone", domain(), *arguments))

    def test_bad_values_are_refused(self):
        for arguments, message in [
            (['--set-json=sip.domains=[{"name": "sip.example.org"}]'], "missing property 'proxy'"),
            ([domain(transport="sctp")], "sip/domains/0/transport"),
            ([domain(format="html")], "sip/domains/0/format"),
            ([domain(maxMessageBytes=100)], "sip/domains/0/maxMessageBytes"),
            ([domain(trust=[])], "'trust' not allowed"),
            ([domain(proxy="192.0.2.7")], "sip.domains[0].proxy: set a host and a port"),
            ([domain(proxy="192.0.2.7:70000")], "set a host and a port"),
            ([domain(proxy="sip:proxy.example.org:5060")], "set a host and a port"),
            ([domain(proxy="proxy.example.org:5060")], "trusted: the proxy is a host name"),
            ([domain(trusted=["proxy.example.org"])], "is not an IP address or a range"),
            ([domain(proxy="[2001:db8::7]:5060")], "both be IPv4 or both be IPv6"),
            ([domain(transport="tls")], "set sip.tls to true"),
            ([domain(), "--set=sip.plaintext=false"], "set sip.plaintext to true"),
            ([domain(name="Example.org")], "already in config.host"),
            ([f"--set-json=sip.domains={json.dumps([DOMAIN, DOMAIN])}"], "already in sip.domains[0]"),
            ([domain(), "--set=sip.advertise=192.0.2.5:5060"], "without a port"),
            ([domain(), "--set=sip.caSecret=ca"], "used only for TLS"),
            ([f"--set-json=config.sip.domain={json.dumps([DOMAIN])}"], "list the SIP domains in sip.domains"),
        ]:
            with self.subTest(arguments=arguments):
                done = template("alone", *arguments)
                self.assertNotEqual(done.returncode, 0)
                self.assertIn(message, done.stderr)
