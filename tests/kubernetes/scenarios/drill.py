"""Disaster drills: lose the namespace with all its volumes, recover as the manual says, and find everything again."""

import json
import secrets
import shutil
from dataclasses import dataclass
from pathlib import Path

from clients import user_data
from clients.endpoint import PASSWORD
from cluster import volumes
from commands import eventually, require, require_failure
from context import Context
from manual import RECOVERY, Section
from release import HA, NAME, Release
from steps import Expect

from scenarios import backup

VALUES = (
    *backup.TO_VOLUME,
    "uploads.existingClaim=uploads",
    "storeKey.existingSecret=store-key",
)
# The operator keeps this outside Kubernetes.
STORE_KEY = secrets.token_hex(32)
ADDED_HOST = f"shop.{HA.domain}"
RESERVED_NAME = f"former@{HA.domain}"
ADOPT_TIMEOUT = 60
SAVED_VALUES = "rookery-values.yaml"
ADOPT = Section(RECOVERY, "Install again and adopt")
RESTORE = Section(RECOVERY, "Restore into the release")


@dataclass(frozen=True)
class Site:
    """A release, and the directories of its two network volumes."""

    release: Release
    uploads: Path
    backups: Path


@dataclass(frozen=True)
class Written:
    upload_link: str
    messages: dict[int, set[str]]


def from_database(context: Context) -> None:
    """Loses the namespace, and recovers from the database and the uploaded files alone."""
    site, written = _fill(context)
    context.lose_release(keep=site.uploads)

    release = _prepare_again(context, site, uploads=site.uploads)
    with context.step("install and adopt the store", backup.RECOVERY):
        release.follow(ADOPT, only="helm ")
        backup.wait_for_mismatch(release)
        # The command refuses for as long as the lost cluster may still be using the store.
        eventually(lambda: release.follow(ADOPT, only="kubectl "), ADOPT_TIMEOUT)
        release.wait_for_pods(3, timeout=backup.RECOVERY_TIMEOUT)
    _verify(context, release, written)


def from_backup(context: Context) -> None:
    """Loses the namespace, the database and the uploaded files, and recovers from a backup alone."""
    release, files, written = _lose_all_but_a_backup(context)
    with context.step("install with restore.from", backup.RECOVERY):
        backup.restore(release, Section(RECOVERY, "Install again and restore"), files)
    with context.step("upgrade with and without restore.from", Expect(available=3)):
        # The store has accounts now, so the hook must keep this newer one.
        _rookery(release, "user", "add", f"newcomer@{HA.domain}", "--password", PASSWORD)
        release.follow(RESTORE)
        require("newcomer" in _rookery(release, "user", "list", HA.domain), "the hook has restored a second time")
    _verify(context, release, written)


def after_a_new_installation(context: Context) -> None:
    """As drill-backup, but the pods start first and get an account. The restore must fail until the store is empty."""
    release, files, written = _lose_all_but_a_backup(context)
    with context.step("install without a restore", backup.RECOVERY):
        release.follow(ADOPT, only="helm ")
        release.wait_for_pods(3, timeout=backup.RECOVERY_TIMEOUT)
        _rookery(release, "user", "add", f"newcomer@{HA.domain}", "--password", PASSWORD)
    with context.step("refuse the restore", Expect(available=3)):
        require_failure(lambda: release.follow(RESTORE), "pre-upgrade hooks failed")
        require("to start afresh" in release.follow(RESTORE, only="kubectl logs"), "the log names no remedy")
    with context.step("erase the store and restore", backup.RECOVERY):
        context.store.erase()
        backup.restore(release, RESTORE, files)
    _verify(context, release, written)


def _lose_all_but_a_backup(context: Context) -> tuple[Release, Path, Written]:
    """Returns the new, empty namespace, the directory of the backups, and what they must contain."""
    site, written = _fill(context)
    with context.step("back up", Expect(available=3)):
        site.release.follow(backup.COMMANDS, only="backup create")
    context.lose_release(keep=site.backups)
    context.store.erase()
    return _prepare_again(context, site, backups=site.backups), site.backups, written


def _prepare_again(context: Context, lost: Site, uploads: Path | None = None, backups: Path | None = None) -> Release:
    release = _prepare(context, uploads, backups).release
    shutil.copy(lost.release.directory / SAVED_VALUES, release.directory)
    return release


def _prepare(context: Context, uploads: Path | None = None, backups: Path | None = None) -> Site:
    """Makes a namespace with the Secrets and claims that the values name. The volumes are empty unless given."""
    release = context.new_release(HA)
    release.set_secret("store-key", {"keys": STORE_KEY})
    return Site(
        release,
        uploads=volumes.create_network_claim(context.settings.volumes, release.namespace, "uploads", uploads),
        backups=volumes.create_network_claim(context.settings.volumes, release.namespace, "backups", backups),
    )


def _fill(context: Context) -> tuple[Site, Written]:
    site = _prepare(context)
    release = site.release
    # `rookery host add` reads a file, and this Secret is mounted. The recovered release has it without that file.
    pair = release.client_authority.issue("shop", f"/CN={ADDED_HOST}", f"DNS:{ADDED_HOST}")
    release.set_secret("store-key", {"keys": STORE_KEY, "shop": pair.certificate.read_text() + pair.key.read_text()})
    with context.step("install", Expect(available=0, slow_start=True)):
        release.install(*VALUES)
        release.wait_for_pods(3, timeout=120)
        release.follow(Section(RECOVERY, "Save the release's values"))
        release.create_accounts()
        release.import_accounts("".join(f"{user}@{HA.domain} {PASSWORD}\n" for user in user_data.USERS))
    context.start_load()
    with context.step("write every kind of data", Expect(available=3)):
        _rookery(release, "host", "add", ADDED_HOST, "--certificate", "/etc/rookery/store-key/shop")
        _rookery(release, "name", "reserve", RESERVED_NAME)
        link = user_data.write(release.endpoint, release.service_address("http"))
        written = Written(link, backup.acknowledged_messages(context))
    return site, written


def _verify(context: Context, release: Release, written: Written) -> None:
    with context.step("find everything again", Expect(available=3)):
        missing = user_data.missing(release.endpoint, release.service_address("http"), written.upload_link)
        host = json.loads(_rookery(release, "host", "show", ADDED_HOST, "--output=json"))
        if host["certificate_names"] != [ADDED_HOST]:
            missing.append("the certificate of the added host")
        if "former" not in _rookery(release, "name", "list", HA.domain):
            missing.append("the reserved name")
        require(not missing, f"missing: {', '.join(missing)}")
    backup.verify_archives(context, release, written.messages)


def _rookery(release: Release, *arguments: str) -> str:
    return release.kubectl("exec", f"{NAME}-0", "--", "rookery", *arguments)
