"""The backup jobs, and the restore that `restore.from` asks for."""

import json
import shutil
import tempfile
import unittest
from pathlib import Path

import containers
import kubernetes_validate
from chart import all_pods, network_policy, of_kind, pods, render, render_hooks
from test_config import configuration, variables
from test_objects import KUBERNETES

VOLUME = "--set=backup.enabled=true,backup.destination.persistentVolumeClaim.claimName=backups"
BUCKET = "--set=backup.enabled=true,backup.bucket.name=backups,backup.bucket.endpoint=http://s3:9000"
RESTORE = "--set=restore.from=daily"


def settings(container):
    return {name: value for name, value in variables(container).items() if name.startswith("ROOKERY_BACKUP_")}


class Backup(unittest.TestCase):
    def test_each_schedule_is_a_series_with_its_own_number_of_generations(self):
        more = "--set=backup.schedules.hourly=@hourly,backup.keep.weekly=9,backup.uploads=true"
        found = [pod["containers"][0]["args"] for pod in all_pods(render("everything", more))[1:]]
        kept = {"daily": "7", "hourly": "7", "monthly": "6", "weekly": "9"}
        wanted = [["backup", "create", "--series", name, "--keep", keep, "--uploads"] for name, keep in kept.items()]
        self.assertEqual(found, wanted)

    def test_uploads_are_left_out_only_on_request(self):
        # `helm upgrade --reuse-values` keeps `backup.uploads=false` from an earlier chart.
        for value, is_left_out in {"uploads=false": False, "noUploads=true": True}.items():
            found = json.dumps(of_kind(render("cluster", BUCKET, f"--set=backup.{value}"), "CronJob"))
            self.assertEqual("--no-uploads" in found, is_left_out)

    def test_a_cluster_is_backed_up_without_any_of_its_pods(self):
        for job in of_kind(render("cluster", BUCKET, "--set=persistence.enabled=false"), "CronJob"):
            spec = job["spec"]["jobTemplate"]["spec"]
            self.assertEqual(spec["activeDeadlineSeconds"], 21600)
            self.assertNotIn("podAffinity", spec["template"]["spec"]["affinity"])
            self.assertNotIn("persistentVolumeClaim", json.dumps(spec))

    def test_only_the_jobs_know_the_destination(self):
        before = render("cluster")
        bucket = {"NAME": "backups", "PREFIX": "a/", "ENDPOINT": "http://s3:9000"}
        bucket |= {"KEY": "something", "SECRET": "something"}
        bucket = {f"ROOKERY_BACKUP_BUCKET_{key}": value for key, value in bucket.items()}
        for argument, wanted in {
            VOLUME: {"ROOKERY_BACKUP_DIRECTORY": "/backup"},
            f"{BUCKET},backup.bucketSecret=s3,backup.bucket.prefix=a/": bucket,
        }.items():
            objects = render("cluster", argument, RESTORE)
            self.assertEqual(pods(objects), pods(before))
            self.assertEqual(configuration(objects), configuration(before))
            restore = all_pods(render_hooks("cluster", argument, RESTORE))[-1]
            for pod in [*all_pods(objects)[1:], restore]:
                self.assertEqual(settings(pod["containers"][0]), wanted)

    def test_servers_and_jobs_have_the_store_key(self):
        objects = render("postgres")
        self.assertNotIn("key_file", configuration(objects))
        for pod in [*all_pods(objects), all_pods(render_hooks("postgres"))[-1]]:
            self.assertEqual(variables(pod["containers"][0])["ROOKERY_STORE_KEY_FILE"], "/etc/rookery/store-key/keys")
            self.assertIn({"name": "store-key", "secret": {"secretName": "store-key"}}, pod["volumes"])

    def test_the_restore_hook_needs_no_object_of_the_release(self):
        account = "--set=serviceAccount.create=true,serviceAccount.annotations.role=chat"
        _, check, *own, job = render_hooks("postgres", account)
        self.assertEqual(check["metadata"]["name"], "chat-rookery-check-config")
        self.assertEqual(job["metadata"]["annotations"]["helm.sh/hook"], "pre-install,pre-upgrade")
        pod = job["spec"]["template"]["spec"]
        self.assertEqual(pod["containers"][0]["args"], ["backup", "restore", "--from", "latest", "--if-empty"])

        (identity,) = of_kind(own, "ServiceAccount")
        self.assertEqual(pod["serviceAccountName"], identity["metadata"]["name"])
        self.assertEqual(identity["metadata"]["annotations"]["role"], "chat")
        self.assertEqual(configuration(own), configuration(render("postgres")))
        volumes = {it["name"]: it for it in pod["volumes"]}
        self.assertEqual(volumes["config"]["configMap"]["name"], "chat-rookery-restore")
        self.assertTrue(volumes["tls"]["secret"]["optional"] and volumes["cluster-tls"]["secret"]["optional"])

    def test_the_restore_hook_keeps_its_log_and_its_first_verdict(self):
        *others, job = render_hooks("postgres")
        annotations = job["metadata"]["annotations"]
        self.assertEqual(annotations["helm.sh/hook-delete-policy"], "before-hook-creation")
        self.assertEqual(annotations["helm.sh/hook-output-log-policy"], "hook-failed,hook-succeeded")
        (rule,) = job["spec"]["podFailurePolicy"]["rules"]
        self.assertEqual((rule["action"], rule["onExitCodes"]["values"]), ("FailJob", [2, 3, 5]))
        for hook in others:
            self.assertIn("hook-succeeded", hook["metadata"]["annotations"]["helm.sh/hook-delete-policy"])

    def test_the_pod_of_an_embedded_store_restores_it(self):
        self.assertEqual(len(of_kind(render_hooks("alone", BUCKET, RESTORE), "Job")), 1)
        objects = render("alone", BUCKET, RESTORE)
        workload, pod = pods(objects)
        kubernetes_validate.validate(workload, KUBERNETES[0], strict=True)
        self.assertEqual(settings(pod["containers"][0]), {})
        self.assertEqual(settings(pod["initContainers"][0])["ROOKERY_BACKUP_BUCKET_NAME"], "backups")
        self.assertIn({"ports": [{"port": 9000}]}, network_policy(objects)["spec"]["egress"])

    def test_the_commands_make_a_backup_and_restore_it_once(self):
        objects = render("alone", VOLUME, RESTORE)
        server, daily, *_ = all_pods(objects)
        with tempfile.TemporaryDirectory() as name:
            folder = Path(name)

            def run(container, pod, *arguments):
                done = containers.run(container, pod, objects, folder, *arguments)
                self.assertEqual(done.returncode, 0, done.stderr)
                return done.stdout

            run(server["containers"][0], server, "user", "add", "alice@example.org", "--password", "something")
            run(daily["containers"][0], daily)
            self.assertEqual(len(list(folder.glob("backup/daily-*.backup"))), 1)
            shutil.rmtree(folder / "data")
            run(server["initContainers"][0], server)
            run(server["containers"][0], server, "user", "add", "bob@example.org", "--password", "something")
            run(server["initContainers"][0], server)
            accounts = run(server["containers"][0], server, "user", "list", "example.org")
            self.assertIn("alice", accounts)
            self.assertIn("bob", accounts)
