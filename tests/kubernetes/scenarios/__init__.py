"""The scenarios by name. In this order, most of them reuse the release of the one before."""

from collections.abc import Callable
from dataclasses import dataclass

from context import Context

from scenarios import backup, certificates, faults, install, scaling, sip, updates


@dataclass(frozen=True)
class Scenario:
    run: Callable[[Context], None]
    nodes: int = 3
    needs_previous: bool = False


SCENARIOS = {
    "install-default": Scenario(install.default),
    "install-dev": Scenario(install.dev),
    "install-ha": Scenario(install.ha),
    "rolling-restart": Scenario(updates.rolling_restart),
    "update-with-pod-down": Scenario(updates.with_pod_down),
    "helm-rollback": Scenario(updates.helm_rollback),
    "delete-all-pods": Scenario(faults.delete_all_pods),
    "delete-volume": Scenario(faults.delete_volume),
    "drain-node": Scenario(faults.drain_node, nodes=5),
    "silent-node": Scenario(faults.silent_node),
    "restart-redis": Scenario(faults.restart_redis),
    "rotate-certificates": Scenario(certificates.rotate),
    "backup-ha": Scenario(backup.ha),
    "backup-default": Scenario(backup.default),
    "sip": Scenario(sip.gateway),
    "scale-up": Scenario(scaling.one_to_three),
    "upgrade-after-scale": Scenario(scaling.upgrade_after_scale),
    "scale": Scenario(scaling.up_and_down, nodes=5),
    "upgrade": Scenario(updates.from_previous, needs_previous=True),
}
