"""Backs up with the chart's CronJob, destroys the data, and restores it as docs/operations/backup.md describes."""

import json

import status
from clients import archive
from cluster import volumes
from commands import Fatal, eventually, require
from context import Context
from release import DEFAULT, NAME, Release
from steps import Expect

CRONJOB = f"cronjob/{NAME}-backup-daily"
JOB_TIMEOUT = 120


def ha(context: Context) -> None:
    """Backs up three pods under load, erases the store, and restores it."""
    release = context.three_pods()
    context.reusable = False
    acknowledged = _back_up(context, release)
    cluster_id = status.read(release, f"{NAME}-0")["id"]
    with context.step("erase the store and restore", Expect(available=0)):
        _stop(release)
        context.store.erase()
        _run_job(context, release, "restore")
        release.upgrade(f"config.cluster.replaces={cluster_id}", "replicaCount=3", after_scale=True)
        release.wait_for_pods(3)
    _verify(context, release, acknowledged)


def default(context: Context) -> None:
    """Backs up a single pod under load, deletes its volume, and restores it."""
    release = context.install(DEFAULT)
    acknowledged = _back_up(context, release)
    with context.step("delete the volume and restore", Expect(pods=1, available=0)):
        _stop(release)
        # The completed pod of a backup keeps the claim in use.
        release.kubectl("delete", "jobs", "--all")
        release.kubectl("delete", "persistentvolumeclaim", f"data-{NAME}-0")
        # Only the StatefulSet creates the new claim, which the job needs.
        release.scale(1)
        release.wait_for_pods(1)
        _stop(release)
        _run_job(context, release, "restore")
        release.scale(1)
        release.wait_for_pods(1)
    _verify(context, release, acknowledged)


def _back_up(context: Context, release: Release) -> dict[int, set[str]]:
    """Stops the clients afterwards. Returns the ids of the messages that the backup must contain."""
    pods = release.profile.replicas
    load = context.start_load()
    with context.step("back up", Expect(pods=pods, available=pods)):
        volumes.create_network_claim(context.settings.volumes, release.namespace, "backups")
        release.upgrade("backup.enabled=true", "backup.destination.persistentVolumeClaim.claimName=backups")
        acknowledged = load.acknowledged_ids()
        require(all(acknowledged.values()), "a client has no acknowledged message to look for after the restore")
        _run_job(context, release, "create")
    context.stop_load()
    return acknowledged


def _stop(release: Release) -> None:
    release.scale(0)
    release.wait_for_pods(0, timeout=120)


def _run_job(context: Context, release: Release, command: str) -> None:
    """Runs `rookery backup COMMAND` in a Job that is made from the CronJob."""
    job = json.loads(release.kubectl("create", "job", command, f"--from={CRONJOB}", "--dry-run=client", "-o=json"))
    if command == "restore":
        pod = job["spec"]["template"]["spec"]
        del pod["affinity"]
        pod["containers"][0]["args"][1] = command
    release.kubectl("apply", "--filename=-", stdin=json.dumps(job))

    def check() -> None:
        job_status = context.api.get(f"/apis/batch/v1/namespaces/{release.namespace}/jobs/{command}")["status"]
        if job_status.get("failed"):
            raise Fatal(f"the job `backup {command}` failed")
        require(job_status.get("succeeded"), f"the job `backup {command}` has not finished")

    eventually(check, JOB_TIMEOUT)


def _verify(context: Context, release: Release, acknowledged: dict[int, set[str]]) -> None:
    pods = release.profile.replicas
    context.start_load()
    with context.step("read the archives", Expect(pods=pods, available=pods)):
        for recipient, ids in acknowledged.items():
            missing = ids - archive.message_ids(release.endpoint, f"user{recipient}")
            require(not missing, f"the archive of user{recipient} lacks {len(missing)} of {len(ids)} messages")
