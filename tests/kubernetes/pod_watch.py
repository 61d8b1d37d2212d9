"""Watches the server's pods: records container starts and availability, and saves the logs before pods are deleted."""

import json
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from cluster.api import STREAM_TIMEOUT, Api, Object, ready_condition
from commands import Failure, Fatal, require

SELECTOR = "labelSelector=app.kubernetes.io/name%3Drookery"


@dataclass
class Start:
    """One start of a container. Kubernetes reports both times in whole seconds."""

    pod: str
    started_at: float
    ready_at: float | None = None

    @property
    def seconds_to_ready(self) -> float:
        """For a container that has not become ready, the time so far."""
        return (self.ready_at or time.time()) - self.started_at


@dataclass
class Observation:
    """What happened to the pods during one step."""

    fewest_available: int
    starts: list[Start] = field(default_factory=list)
    restarted: set[str] = field(default_factory=set)


def is_available(pod: Object) -> bool:
    return ready_condition(pod) is not None and "deletionTimestamp" not in pod["metadata"]


class PodWatch:
    def __init__(self, api: Api, namespace: str, logs: Path) -> None:
        self._api = api
        self._path = f"/api/v1/namespaces/{namespace}/pods"
        self._logs = logs / namespace
        self._logs.mkdir()
        self._lock = threading.Lock()
        self._available: set[str] = set()
        self._starts: dict[str, Start] = {}
        self._restart_counts: dict[str, int] = {}
        self._observation = Observation(0)
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()

    def observe(self) -> Observation:
        """Starts an observation, which is updated until the next one starts."""
        with self._lock:
            self._observation = Observation(len(self._available))
            return self._observation

    def require_current(self, available: int) -> None:
        """Fails until the watch has caught up with a list of pods, so that a step is not judged on old data."""
        if not self._thread.is_alive():
            raise Fatal("the watch of the pods has ended")
        if len(self._available) != available:
            raise Failure(f"the watch shows {len(self._available)} available pods instead of {available}")

    def _watch(self) -> None:
        # Without a resourceVersion, the watch times out while the API server's cache of pods is behind etcd.
        query = f"watch=true&resourceVersion=0&timeoutSeconds={STREAM_TIMEOUT}&{SELECTOR}"
        for line in self._api.lines(f"{self._path}?{query}"):
            event = json.loads(line)
            require(event["type"] != "ERROR", f"the watch of the pods failed: {event['object']}")
            with self._lock:
                self._record_container(event["object"])
                self._record_availability(event["object"], deleted=event["type"] == "DELETED")

    def _record_availability(self, pod: Object, deleted: bool) -> None:
        if is_available(pod) and not deleted:
            self._available.add(pod["metadata"]["name"])
        else:
            self._available.discard(pod["metadata"]["name"])
        self._observation.fewest_available = min(self._observation.fewest_available, len(self._available))

    def _record_container(self, pod: Object) -> None:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        for container in pod["status"].get("containerStatuses", []):
            if container["restartCount"] > self._restart_counts.get(uid, 0):
                self._restart_counts[uid] = container["restartCount"]
                self._observation.restarted.add(name)
            if "running" not in container["state"]:
                continue
            start = self._starts.get(container["containerID"])
            if start is None:
                start = Start(name, _timestamp(container["state"]["running"]["startedAt"]))
                self._starts[container["containerID"]] = start
                self._observation.starts.append(start)
                threading.Thread(target=self._save_log, args=[start], daemon=True).start()
            if start.ready_at is None and container["ready"] and (ready := ready_condition(pod)):
                start.ready_at = _timestamp(ready["lastTransitionTime"])

    def _save_log(self, start: Start) -> None:
        path = self._logs / f"{start.pod}-{time.strftime('%H%M%S', time.gmtime(start.started_at))}.log"
        with path.open("ab", buffering=0) as file, suppress(Failure):
            for line in self._api.lines(f"{self._path}/{start.pod}/log?follow=true"):
                file.write(line)


def _timestamp(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
