"""Webhooks: their Secret and their NetworkPolicy rules."""

import tomllib
import unittest

from chart import network_policy, of_kind, render
from test_config import configuration


class Webhooks(unittest.TestCase):
    def test_pods_have_the_key_and_reach_both_urls(self) -> None:
        objects = render(
            "everything",
            "--set=webhooks.existingSecret=signing",
            "--set=config.webhooks.url=http://backend:8080/events",
            "--set=config.webhooks.check.url=https://backend/check:1",
        )
        settings = tomllib.loads(configuration(objects))["webhooks"]
        self.assertEqual(settings["secret_file"], "/etc/rookery/webhooks/secret")
        (servers,) = of_kind(objects, "StatefulSet")
        pod = servers["spec"]["template"]["spec"]
        self.assertIn({"name": "webhooks", "secret": {"secretName": "signing"}}, pod["volumes"])
        mount = {"name": "webhooks", "mountPath": "/etc/rookery/webhooks", "readOnly": True}
        self.assertIn(mount, pod["containers"][0]["volumeMounts"])
        egress = network_policy(objects)["spec"]["egress"]
        self.assertEqual(egress[-2:], [{"ports": [{"port": 8080}]}, {"ports": [{"port": 443}]}])
