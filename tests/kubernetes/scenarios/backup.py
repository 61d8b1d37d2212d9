"""Backs up with the chart's CronJob, destroys the data, and restores it as the chart's README describes."""

import http.client
from contextlib import closing
from pathlib import Path

from cluster import volumes
from commands import eventually, require
from context import Context
from pod_watch import is_available
from release import DEFAULT, NAME, Release
from steps import Expect

CRONJOB = f"cronjob/{NAME}-backup-daily"
TO_VOLUME = ("backup.enabled=true", "backup.destination.persistentVolumeClaim.claimName=backups")
JOB_TIMEOUT = 120
RECOVERY_TIMEOUT = 120
OPS_PORT = 9091
# Pods wait for the store, and may restart themselves when it is back.
RECOVERY = Expect(available=0, crash=True, slow_start=True)


def ha(context: Context) -> None:
    """Backs up three pods under load, erases the store beneath them, and restores it."""
    release = context.three_pods()
    context.reusable = False
    acknowledged, files = _back_up(context, release)
    with context.step("erase the store", Expect(pods=0, available=0, crash=True, slow_start=True)):
        before = sorted(files.glob("*.backup"))
        context.store.erase()
        wait_for_mismatch(release)
        require(not run_backup(context, release, "emptied"), "the backup of the emptied store succeeded")
        require(sorted(files.glob("*.backup")) == before, "the backup of the emptied store changed the generations")
    with context.step("restore", RECOVERY):
        release.upgrade("restore.from=latest")
        release.wait_for_pods(3, timeout=RECOVERY_TIMEOUT)
    verify_archives(context, release, acknowledged)


def default(context: Context) -> None:
    """Backs up a single pod under load, deletes its volume, and restores it."""
    release = context.install(DEFAULT)
    acknowledged, _ = _back_up(context, release)
    with context.step("delete the volume and restore", Expect(pods=1, available=0)):
        release.scale(0)
        release.wait_for_pods(0, timeout=120)
        release.kubectl("delete", "persistentvolumeclaim", f"data-{NAME}-0")
        release.upgrade("restore.from=daily", after_scale=True)
        release.wait_for_pods(1, timeout=RECOVERY_TIMEOUT)
    verify_archives(context, release, acknowledged)


def run_backup(context: Context, release: Release, name: str) -> bool:
    """Runs a Job that is made from the CronJob. Returns whether its first pod succeeded."""
    release.kubectl("create", "job", name, f"--from={CRONJOB}")

    def count(outcome: str) -> int:
        job = context.api.get(f"/apis/batch/v1/namespaces/{release.namespace}/jobs/{name}")
        return int(job["status"].get(outcome, 0))

    eventually(lambda: require(count("succeeded") or count("failed"), f"the job {name} has not ended"), JOB_TIMEOUT)
    succeeded = not count("failed")
    log = context.settings.logs / release.namespace / f"job-{name}.log"
    log.write_text(release.kubectl("logs", f"--selector=job-name={name}", "--tail=-1", "--ignore-errors"))
    # Its pods would keep the claims in use, and a failed job would try again.
    release.kubectl("delete", "job", name, "--cascade=foreground")
    return succeeded


def wait_for_mismatch(release: Release) -> None:
    """Waits until all pods run but refuse the store. Asks the admin Service, which must work without a ready pod."""

    def check() -> None:
        pods = release.pods().values()
        running = [pod for pod in pods if pod["status"]["phase"] == "Running"]
        require(len(running) == release.profile.replicas, f"only {len(running)} pods run")
        require(not any(map(is_available, pods)), "a pod is ready")
        with closing(http.client.HTTPConnection(release.service_address("ops"), OPS_PORT, timeout=5)) as connection:
            connection.request("GET", "/metrics")
            lines = connection.getresponse().read().decode().splitlines()
        values = [float(line.split()[1]) for line in lines if line.startswith("rookery_store_mismatch ")]
        require(values == [1], f"rookery_store_mismatch is {values}")

    eventually(check, RECOVERY_TIMEOUT)


def acknowledged_messages(context: Context) -> dict[int, set[str]]:
    """Returns the ids of the clients' messages that must survive from now on, by recipient."""
    acknowledged = context.start_load().acknowledged_ids()
    require(all(acknowledged.values()), "a client has no acknowledged message to look for after the recovery")
    return acknowledged


def verify_archives(context: Context, release: Release, acknowledged: dict[int, set[str]]) -> None:
    pods = release.profile.replicas
    context.start_load()
    with context.step("read the archives", Expect(pods=pods, available=pods)):
        for recipient, ids in acknowledged.items():
            missing = ids - release.endpoint.archived_ids(f"user{recipient}")
            require(not missing, f"the archive of user{recipient} lacks {len(missing)} of {len(ids)} messages")


def _back_up(context: Context, release: Release) -> tuple[dict[int, set[str]], Path]:
    """Stops the clients afterwards. Returns the messages that the backup must contain, and its directory."""
    pods = release.profile.replicas
    with context.step("back up", Expect(pods=pods, available=pods)):
        files = volumes.create_network_claim(context.settings.volumes, release.namespace, "backups")
        release.upgrade(*TO_VOLUME)
        acknowledged = acknowledged_messages(context)
        require(run_backup(context, release, "backup-now"), "the backup failed")
        require(any(files.glob("daily-*.backup")), "the backup wrote no dated file")
    context.stop_load()
    return acknowledged, files
