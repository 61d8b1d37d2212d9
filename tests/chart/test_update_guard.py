"""Scope and lifetime of the update guard. Only an API server can evaluate its expressions."""

import unittest

from chart import of_kind, pods, render

POLICY, BINDING = "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"


def is_kept(it):
    """Whether Helm leaves an object behind when it uninstalls the release."""
    return it["metadata"].get("annotations", {}).get("helm.sh/resource-policy") == "keep"


class UpdateGuard(unittest.TestCase):
    def test_only_a_cluster_has_one_and_it_can_be_turned_off(self):
        self.assertTrue(of_kind(render("cluster"), POLICY))
        self.assertFalse(of_kind(render("alone"), POLICY, BINDING))
        self.assertFalse(of_kind(render("cluster", "--set=updateGuard.enabled=false"), POLICY, BINDING))

    def test_turning_it_on_restarts_no_pod(self):
        self.assertEqual(pods(render("cluster")), pods(render("cluster", "--set=updateGuard.enabled=false")))

    def test_names_differ_between_releases_and_namespaces(self):
        names = [
            it["metadata"]["name"]
            for release, namespace in [("rookery", "a-b"), ("rookery-a", "b"), ("rookery", "b")]
            for it in of_kind(render("cluster", f"--namespace={namespace}", release=release), POLICY)
        ]
        self.assertEqual(len(set(names)), 6)

    def test_it_sees_only_deletions_of_the_pods_of_its_release_and_fails_open(self):
        objects = render("cluster")
        workload, _ = pods(objects)
        for policy, binding in zip(of_kind(objects, POLICY), of_kind(objects, BINDING), strict=True):
            match = policy["spec"]["matchConstraints"]
            self.assertEqual(match["namespaceSelector"], {"matchLabels": {"kubernetes.io/metadata.name": "xmpp"}})
            self.assertEqual(match["objectSelector"], workload["spec"]["selector"])
            self.assertEqual(
                [(it["operations"], it["resources"]) for it in match["resourceRules"]], [(["DELETE"], ["pods"])]
            )
            self.assertEqual(policy["spec"]["failurePolicy"], "Ignore")
            self.assertEqual(binding["spec"]["policyName"], policy["metadata"]["name"])
            parameter = {"name": workload["metadata"]["name"], "namespace": "xmpp", "parameterNotFoundAction": "Allow"}
            self.assertEqual(binding["spec"]["paramRef"], parameter)

    def test_what_outlives_the_release_keeps_the_cache_running_and_denies_nothing(self):
        objects = render("cluster")
        guard, cache = sorted(of_kind(objects, POLICY), key=is_kept)
        self.assertEqual((is_kept(guard), is_kept(cache)), (False, True))
        self.assertEqual(cache["spec"]["paramKind"], guard["spec"]["paramKind"])
        self.assertEqual(cache["spec"]["validations"], [{"expression": "true"}])
        actions = {is_kept(it): it["spec"]["validationActions"] for it in of_kind(objects, BINDING)}
        self.assertEqual(actions, {False: ["Deny"], True: ["Audit"]})
