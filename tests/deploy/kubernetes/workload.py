"""Simulated nodes, a Deployment that runs on them, and a client that remembers its writes."""

import itertools
import threading
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any, Final, Self

from tests.deploy.kubernetes.api import Api, wait_for

NODE_COUNT: Final = 10
REPLICAS: Final = 50
NODES: Final = "/api/v1/nodes"
PODS: Final = "/api/v1/namespaces/default/pods"
CONFIG_MAPS: Final = "/api/v1/namespaces/default/configmaps"
DEPLOYMENTS: Final = "/apis/apps/v1/namespaces/default/deployments"
READY: Final = {"type": "Ready", "status": "True"}


class Workload:
    """Runs in background threads during its `with` block, and uses the API servers in turn."""

    def __init__(self, apis: list[Api]) -> None:
        # The names of the ConfigMaps whose creation was acknowledged.
        self.acknowledged: list[str] = []
        self._apis = apis
        self._stopping = threading.Event()
        jobs = ((self._write, 0.3), (run_pods, 1), (send_heartbeats, 5))
        self._threads = [threading.Thread(target=self._repeat, args=job) for job in jobs]

    def __enter__(self) -> Self:
        for number in range(NODE_COUNT):
            self._apis[0].create(NODES, node(number))
        self._apis[0].create(DEPLOYMENTS, deployment("app:0"))
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def begin_rollout(self, image: str) -> None:
        body = deployment(image)
        wait_for(lambda: self._apis[0].attempt("PUT", f"{DEPLOYMENTS}/app", body), "an update")

    def wait_rolled_out(self, image: str) -> None:
        """Wait until the controllers and the scheduler have replaced every pod."""

        def is_done() -> bool:
            pods = self._apis[0].get(PODS)["items"]
            states = [
                (pod["spec"]["containers"][0]["image"], pod["status"]["phase"]) for pod in pods
            ]
            return states == [(image, "Running")] * REPLICAS

        wait_for(is_done, f"the rollout of {image}")

    def _repeat(self, action: Callable[[Api], None], pause_seconds: float) -> None:
        for api in itertools.cycle(self._apis):
            if self._stopping.wait(pause_seconds):
                return
            action(api)

    def _write(self, api: Api) -> None:
        body = {"metadata": {"generateName": "write-"}}
        if created := api.attempt("POST", CONFIG_MAPS, body):
            self.acknowledged.append(created["metadata"]["name"])


def send_heartbeats(api: Api) -> None:
    now = datetime.now(UTC).isoformat(timespec="seconds")
    for number in range(NODE_COUNT):
        body = node(number)
        body["status"]["conditions"] = [READY | {"lastHeartbeatTime": now}]
        api.attempt("PUT", f"{NODES}/node{number}/status", body)


def run_pods(api: Api) -> None:
    """Report the pods that have been scheduled as ready, and confirm their deletion."""
    scheduled = api.attempt("GET", f"{PODS}?fieldSelector=spec.nodeName!=")
    for pod in scheduled["items"] if scheduled else []:
        path = f"{PODS}/{pod['metadata']['name']}"
        if "deletionTimestamp" in pod["metadata"]:
            api.attempt("DELETE", f"{path}?gracePeriodSeconds=0")
        elif not any(
            READY.items() <= condition.items() for condition in pod["status"].get("conditions", [])
        ):
            pod["status"] |= {"phase": "Running", "conditions": [READY]}
            api.attempt("PUT", f"{path}/status", pod)


def node(number: int) -> dict[str, Any]:
    name = f"node{number}"
    return {
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {"allocatable": {"pods": "110", "cpu": "4", "memory": "8Gi"}},
    }


def deployment(image: str) -> dict[str, Any]:
    labels = {"app": "app"}
    pod = {"containers": [{"name": "app", "image": image}]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
    return {"metadata": {"name": "app"}, "spec": spec}
