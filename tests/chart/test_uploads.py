"""Storage for uploads: the warning when a cluster has none, and the workload identity for a bucket."""

import unittest

from chart import all_pods, network_policy, notes, of_kind, render

BACKUP = ["--set=backup.enabled=true", '--set-json=backup.destination={"emptyDir": {}}']
NO_KEY = "--set=uploads.bucketSecret="
CREDENTIAL_SOURCES = [
    {"ports": [{"port": 443}]},
    {
        "ports": [{"port": 80}],
        "to": [{"ipBlock": {"cidr": "169.254.170.23/32"}}, {"ipBlock": {"cidr": "fd00:ec2::23/128"}}],
    },
]


def variable(name):
    """The argument that sets a variable of the server's environment."""
    return f"--set=extraEnv[0].name={name},extraEnv[0].value=sample"


class Uploads(unittest.TestCase):
    def test_a_cluster_without_storage_warns(self):
        for profile, arguments, warns in [
            ("cluster", [], True),
            ("cluster", ["--set=config.uploads.enabled=false"], False),
            ("cluster", ["--set=listeners.https=false"], False),
            ("cluster", ["--set=uploads.existingClaim=files"], False),
            ("cluster", ["--set=config.uploads.directory=/srv/files,config.uploads.shared=true"], False),
            ("cluster", [variable("ROOKERY_UPLOADS_BUCKET_NAME")], False),
            ("bucket", [], False),
            ("alone", [], False),
        ]:
            with self.subTest(profile=profile, arguments=arguments):
                self.assertEqual("users cannot send files" in notes(profile, *arguments), warns)

    def test_servers_and_backups_share_the_service_account(self):
        create = "--set=serviceAccount.create=true,serviceAccount.annotations.role=chat"
        for arguments, used, created in [
            ([], None, []),
            (["--set=serviceAccountName=own"], "own", []),
            ([create], "chat-rookery", ["chat-rookery"]),
            ([create, "--set=serviceAccountName=own"], "own", ["own"]),
        ]:
            with self.subTest(arguments=arguments):
                objects = render("bucket", *BACKUP, *arguments)
                self.assertEqual([it.get("serviceAccountName") for it in all_pods(objects)], [used] * 4)
                accounts = [it["metadata"] for it in of_kind(objects, "ServiceAccount")]
                self.assertEqual(
                    [(it["name"], it["annotations"]) for it in accounts], [(it, {"role": "chat"}) for it in created]
                )

    def test_only_a_bucket_without_a_key_may_fetch_credentials(self):
        for profile, arguments, allowed in [
            ("bucket", [NO_KEY], True),
            ("bucket", [], False),
            ("bucket", [NO_KEY, "--set=config.uploads.bucket.key=sample"], False),
            ("bucket", [NO_KEY, variable("ROOKERY_UPLOADS_BUCKET_KEY")], False),
            ("bucket", [NO_KEY, variable("AWS_ACCESS_KEY_ID")], False),
            ("cluster", [], False),
        ]:
            with self.subTest(profile=profile, arguments=arguments):
                egress = network_policy(render(profile, "--set-json=networkPolicy.egressPorts=[]", *arguments))["spec"][
                    "egress"
                ]
                self.assertEqual([it in egress for it in CREDENTIAL_SOURCES], [allowed, allowed])
