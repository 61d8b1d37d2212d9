"""The scenarios by name. In this order, most of them reuse the release of the one before."""

from collections.abc import Callable
from dataclasses import dataclass

from context import Context

from scenarios import backup, certificates, configuration, day, drill, faults, install, scaling, sip, updates


@dataclass(frozen=True)
class Scenario:
    run: Callable[[Context], None]
    nodes: int = 3
    needs_previous: bool = False
    clustered: bool = True
    """Whether it uses a shared store. If not, it runs only once, however many stores are selected."""
    exclusive: bool = False
    """Whether it disturbs nodes or binds fixed ports, so that no other scenario can run beside it."""
    store: str | None = None
    """Makes it a shorthand for another scenario on this store. It then runs only if it is named."""


SCENARIOS = {
    "install-default": Scenario(install.default, clustered=False),
    "install-dev": Scenario(install.dev, clustered=False),
    "install-ha": Scenario(install.ha),
    "rolling-restart": Scenario(updates.rolling_restart),
    "update-with-pod-down": Scenario(updates.with_pod_down, exclusive=True),
    "helm-rollback": Scenario(updates.helm_rollback),
    "delete-all-pods": Scenario(faults.delete_all_pods),
    "delete-volume": Scenario(faults.delete_volume),
    "drain-node": Scenario(faults.drain_node, nodes=5, exclusive=True),
    "silent-node": Scenario(faults.silent_node, exclusive=True),
    "restart-store": Scenario(faults.restart_store),
    "restart-redis": Scenario(faults.restart_store, store="redis"),
    "rotate-certificates": Scenario(certificates.rotate),
    "backup-ha": Scenario(backup.ha),
    "backup-default": Scenario(backup.default, clustered=False),
    "drill-database": Scenario(drill.from_database),
    "drill-backup": Scenario(drill.from_backup),
    "drill-late-restore": Scenario(drill.after_a_new_installation),
    "move-store": Scenario(backup.move_store),
    "sip": Scenario(sip.gateway, exclusive=True),
    "scale-up": Scenario(scaling.one_to_three),
    "upgrade-after-scale": Scenario(scaling.upgrade_after_scale),
    "bad-configuration": Scenario(configuration.bad_values),
    "scale": Scenario(scaling.up_and_down, nodes=5),
    "day": Scenario(day.up_and_down, exclusive=True),
    "upgrade": Scenario(updates.from_previous, needs_previous=True),
}
