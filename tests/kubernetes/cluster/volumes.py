"""The default storage class. Like a cloud disk, a volume can be mounted on any node of one zone."""

import secrets
from pathlib import Path

from cluster.api import Object, apply
from cluster.nodes import ZONES

VOLUMES_PER_ZONE = 4

STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "zonal", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "kubernetes.io/no-provisioner",
    "volumeBindingMode": "WaitForFirstConsumer",
}


def provision(directory: Path) -> None:
    """Adds empty volumes to each zone. A volume is never used for a second claim."""
    apply(STORAGE_CLASS, *(_volume(directory, "zonal", [zone]) for zone in ZONES for _ in range(VOLUMES_PER_ZONE)))


def create_network_claim(directory: Path, namespace: str, name: str) -> None:
    """Creates a claim with a volume that every node can mount, like a network file system."""
    claim = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "storageClassName": "network",
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        },
    }
    apply(_volume(directory, "network", list(ZONES)), claim)


def _volume(directory: Path, storage_class: str, zones: list[str]) -> Object:
    path = directory / f"{storage_class}-{secrets.token_hex(6)}"
    path.mkdir(parents=True)
    in_zones = {"key": "topology.kubernetes.io/zone", "operator": "In", "values": zones}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": path.name},
        "spec": {
            "storageClassName": storage_class,
            "capacity": {"storage": "20Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [in_zones]}]}},
        },
    }
