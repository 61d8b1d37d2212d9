"""What a scenario works with: the cluster, the current release, the clients and the record of its steps."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import status
from clients.load import Load
from cluster import volumes
from cluster.api import Api
from cluster.nodes import Node
from cluster.stores import Store
from commands import Failure, log, require
from pod_watch import is_available
from release import HA, Profile, Release
from settings import CHART, Settings
from steps import Expect, Step, message_problems, pod_problems


class Context:
    def __init__(self, settings: Settings, api: Api, nodes: list[Node], store: Store) -> None:
        self.settings = settings
        self.api = api
        self.nodes = nodes
        self.store = store
        self.scenario = ""
        self.steps: list[Step] = []
        self.release: Release | None = None
        self.reusable = False
        """Whether the release is a healthy one with three pods, which the next scenario may use."""
        self._load: Load | None = None
        self._releases = 0

    def new_release(self, profile: Profile) -> Release:
        """Replaces the current release with an empty namespace."""
        self.remove_release()
        volumes.provision(self.settings.volumes)
        self._releases += 1
        self.release = Release(self.api, self.settings, f"chat-{self.store.name}-{self._releases}", profile, self.store)
        return self.release

    def remove_release(self) -> None:
        self.stop_load()
        self.reusable = False
        if self.release:
            previous, self.release = self.release, None
            previous.remove()

    def lose_release(self, keep: Path) -> None:
        """Deletes the namespace, and all its volumes but the one in the directory `keep`. The store stays."""
        self.stop_load()
        self.reusable = False
        assert self.release
        self.release.delete_namespace(wait=True)
        lost, self.release = self.release, None
        volumes.erase(self.api, lost.namespace, keep)

    def install(
        self, profile: Profile, *values: str, replicas: int = 0, chart: Path = CHART, timed: bool = False
    ) -> Release:
        """Installs a new release and starts the clients. Only a `timed` install fails if a pod starts slowly."""
        release = self.new_release(profile)
        pods = replicas or profile.replicas
        with self.step("install", Expect(pods=pods, available=0, slow_start=not timed)):
            release.install(*values, f"replicaCount={pods}", chart=chart)
            release.wait_for_pods(pods, timeout=120)
            release.create_accounts()
        self.start_load()
        return release

    def three_pods(self) -> Release:
        """Returns a release of the HA profile under load. It is the previous scenario's if that is still usable."""
        if self.release and self.reusable:
            self.start_load()
            return self.release
        release = self.install(HA)
        self.reusable = True
        return release

    def start_load(self, load: Load | None = None) -> Load:
        if self._load is None:
            assert self.release
            self._load = load or Load(self.release.endpoint, self.settings.clients)
            tally, problems = self._load.settle()
            require(not problems, f"the clients cannot chat: {problems}, {dict(tally.disconnects)}")
        return self._load

    def stop_load(self) -> None:
        if self._load:
            self._load.stop()
            self._load = None

    def node_of(self, pod: str) -> Node:
        assert self.release
        name = self.release.pods()[pod]["spec"]["nodeName"]
        return next(node for node in self.nodes if node.name == name)

    @contextmanager
    def step(self, name: str, expect: Expect, more: Load | None = None) -> Iterator[None]:
        """Times the body, and then checks pods, messages and cluster status. Raises `Failure` with all problems.

        `more` is a second load, which the scenario starts and stops.
        """
        assert self.release
        log(f"{self.scenario}: {name}")
        step = Step(self.scenario, name)
        self.steps.append(step)
        observation = self.release.watch.observe()
        started = time.monotonic()
        try:
            yield
        except Failure as failure:
            step.problems.append(str(failure))
        step.seconds = time.monotonic() - started
        finished = not step.problems

        if self._load:
            step.tally, problems = self._load.settle()
            step.problems += problems + message_problems(step.tally, expect)
        if more:
            tally, problems = more.settle()
            step.problems += problems + message_problems(tally, expect)
        if finished and self.release.profile is HA and expect.pods:
            step.problems += self._status_problems(self.release, expect, more.clients if more else 0)
        step.seconds_to_ready = [start.seconds_to_ready for start in observation.starts]
        step.problems += pod_problems(observation, expect)
        require(not step.problems, f"{name}: {'; '.join(step.problems)}")

    def _status_problems(self, release: Release, expect: Expect, more_clients: int) -> list[str]:
        serving = {name: pod for name, pod in release.pods().items() if is_available(pod)}
        serving.pop(expect.unreachable or "", None)
        try:
            require(len(serving) == expect.pods, f"{len(serving)} pods are ready instead of {expect.pods}")
            status.verify(release, serving, expect.down, self._load.clients + more_clients if self._load else None)
        except Failure as failure:
            return [str(failure)]
        return []
