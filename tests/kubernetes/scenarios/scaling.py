"""Changes the number of pods with `kubectl scale`."""

import status
from commands import require
from context import Context
from release import HA, NAME, Release
from steps import Expect


def one_to_three(context: Context) -> None:
    """Scales a new release from 1 pod to 3."""
    release = context.install(HA, replicas=1)
    _scale(context, release, 1, 3)


def up_and_down(context: Context) -> None:
    """Scales 1, 3, 5, 3, 1 without decommissioning, and then decommissions the members that are down."""
    release = context.install(HA, replicas=1)
    _scale(context, release, 1, 3)
    _scale(context, release, 3, 5)
    _scale(context, release, 5, 3, down=2)
    _scale(context, release, 3, 1, down=4)
    with context.step("decommission", Expect(pods=1, available=1)):
        for member in status.read(release, f"{NAME}-0")["nodes"]:
            if member["state"] == "down":
                result = release.rookery(f"{NAME}-0", "node", "decommission", str(member["id"]), "--yes")
                require(result.returncode == 0, f"cannot decommission member {member['id']}: {result.stderr}")


def upgrade_after_scale(context: Context) -> None:
    """Runs `helm upgrade` after `kubectl scale` has changed the number of pods."""
    release = context.install(HA, replicas=1)
    _scale(context, release, 1, 2)
    with context.step("helm upgrade to 3 pods", Expect()):
        release.upgrade("replicaCount=3", after_scale=True)
        release.wait_for_pods(3)
    context.reusable = True


def _scale(context: Context, release: Release, before: int, after: int, down: int = 0) -> None:
    with context.step(f"{before} to {after} pods", Expect(pods=after, down=down, available=min(before, after))):
        release.scale(after)
        release.wait_for_pods(after, timeout=90)
