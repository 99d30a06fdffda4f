"""A stand-in for the kubelet, storage and DNS, which runs a namespace's pods as processes.

Each pod gets its own address, and its command runs with the variables, volumes and probes of its
specification. The checkout takes the place of the image.
"""

import base64
import itertools
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any, Final, Self

from scripts.harness.processes import NO_ANSWER, request
from scripts.kubernetes.api import Api
from scripts.kubernetes.host import IMAGE_USER, IMAGE_VARIABLES, PRIVATE_FILES, ROOT
from scripts.kubernetes.workload import NODE_COUNT, NODES, node, send_heartbeats
from scripts.soak.namespaces import Network, address

# The nodes of the network that pods use in turn, so that a new pod has a new address.
POD_NODES: Final = range(21, 37)
NAMESPACE: Final = "store"
OBJECTS: Final = f"/api/v1/namespaces/{NAMESPACE}"
ENDPOINTS: Final = f"/apis/discovery.k8s.io/v1/namespaces/{NAMESPACE}/endpointslices"
SYNC_SECONDS: Final = 1.0
HEARTBEAT_SECONDS: Final = 10.0
RESTART_SECONDS: Final = 5.0
HOSTS_BYTES: Final = 4096
# The capability lets the image's user read a checkout in a private directory, such as /root.
AS_IMAGE_USER: Final = (
    f"setpriv --reuid={IMAGE_USER} --regid={IMAGE_USER} --clear-groups --pdeathsig=KILL"
    " --inh-caps=+dac_read_search --ambient-caps=+dac_read_search"
)


class Pod:
    """The process of a pod with one container."""

    def __init__(self, manifest: Any, network_node: int) -> None:
        self.name: str = manifest["metadata"]["name"]
        (self.container,) = manifest["spec"]["containers"]
        self.restarts = manifest["spec"]["restartPolicy"] == "Always"
        self.network_node = network_node
        self.process: subprocess.Popen[bytes] | None = None
        self.started = 0.0
        self.is_terminating = False
        # The probe that restarts the container, and when it last succeeded.
        self.probe_name = ""
        self.last_alive = 0.0

    @property
    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def needs_address(self) -> bool:
        return self.is_running or (self.restarts and not self.is_terminating)

    def passes(self, probe_name: str) -> bool:
        probe = self.container[probe_name]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        url = f"{probe['scheme'].lower()}://{address(self.network_node)}:{ports[probe['port']]}"
        try:
            # A short timeout, because all pods share one thread.
            return request(url + probe["path"], seconds=1).status == 200
        except NO_ANSWER:
            return False

    def status(self) -> dict[str, Any]:
        """Run the probes, and return the status to report."""
        assert self.process is not None
        code = self.process.poll()
        is_ready = code is None and self.restarts and self.passes("readinessProbe")
        phase = "Running" if code is None or self.restarts else "Failed" if code else "Succeeded"
        if code is None and self.restarts:
            if self.passes(self.probe_name):
                self.probe_name, self.last_alive = "livenessProbe", time.monotonic()
            probe = self.container[self.probe_name]
            allowed = probe["periodSeconds"] * probe["failureThreshold"]
            assert time.monotonic() - self.last_alive < allowed, f"{self.name} fails its probe"
        ready = {"type": "Ready", "status": str(is_ready)}
        return {"phase": phase, "podIP": address(self.network_node), "conditions": [ready]}


class Kubelet:
    """Runs in a background thread during its `with` block.

    `directory` gets each pod's log, and a script exec/POD that stands in for `kubectl exec`.
    """

    def __init__(self, api: Api, directory: Path, network: Network) -> None:
        self.directory = directory
        self._api = api
        self._network = network
        self._pods: dict[str, Pod] = {}
        self._network_nodes = itertools.cycle(POD_NODES)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self) -> Self:
        for name in ("bin", "exec", "containers", "volumes"):
            (self.directory / name).mkdir(parents=True)
        for program in ("etcd", "etcdctl"):
            (self.directory / "bin" / program).symlink_to(
                Path(sys.executable).with_name(f"py{program}")
            )
        (self.directory / "hosts").touch()
        for number in range(NODE_COUNT):
            self._api.create(NODES, node(number))
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._thread.join()
        for pod in self._pods.values():
            if pod.process is not None:
                pod.process.kill()
                pod.process.wait()

    def passes(self, name: str, probe_name: str) -> bool:
        pods = list(self._pods.values())
        return any(pod.name == name and pod.is_running and pod.passes(probe_name) for pod in pods)

    def _run(self) -> None:
        next_heartbeat = 0.0
        while not self._stopping.wait(SYNC_SECONDS):
            if time.monotonic() > next_heartbeat:
                send_heartbeats(self._api)
                next_heartbeat = time.monotonic() + HEARTBEAT_SECONDS
            self._provision_volumes()
            self._publish_names()
            for manifest in self._api.get(f"{OBJECTS}/pods?fieldSelector=spec.nodeName!=")["items"]:
                self._sync(manifest)

    def _provision_volumes(self) -> None:
        for claim in self._api.get(f"{OBJECTS}/persistentvolumeclaims")["items"]:
            metadata = claim["metadata"]
            if not (path := self.directory / "volumes" / metadata["uid"]).exists():
                path.mkdir()
                shutil.chown(path, int(IMAGE_USER))
                spec = {
                    "accessModes": claim["spec"]["accessModes"],
                    "capacity": claim["spec"]["resources"]["requests"],
                    "claimRef": {key: metadata[key] for key in ("namespace", "name", "uid")},
                    "hostPath": {"path": str(path)},
                }
                volume = {"metadata": {"name": metadata["uid"]}, "spec": spec}
                self._api.create("/api/v1/persistentvolumes", volume)

    def _publish_names(self) -> None:
        """Write the ready endpoints to the pods' /etc/hosts. A Service resolves to its pods."""
        lines = ["127.0.0.1 localhost"]
        for endpoints in self._api.get(ENDPOINTS)["items"]:
            service = endpoints["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in endpoints["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    name = ".".join(filter(None, [endpoint.get("hostname"), service, NAMESPACE]))
                    lines.append(f"{endpoint['addresses'][0]} {name}.svc")
        # The file is mounted, so it cannot be replaced, and it must never appear empty.
        with (self.directory / "hosts").open("r+") as hosts:
            hosts.write("\n".join([*lines, ""]).ljust(HOSTS_BYTES, "\n"))

    def _sync(self, manifest: Any) -> None:
        uid = manifest["metadata"]["uid"]
        if uid not in self._pods:
            self._pods[uid] = Pod(manifest, self._free_network_node())
        pod = self._pods[uid]
        path = f"{OBJECTS}/pods/{pod.name}"
        if "deletionTimestamp" in manifest["metadata"]:
            if not pod.is_running:
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
                self._api.attempt("DELETE", path, options)
            elif pod.process is not None and not pod.is_terminating:
                pod.process.terminate()
            pod.is_terminating = True
            return
        may_restart = pod.restarts and time.monotonic() > pod.started + RESTART_SECONDS
        if pod.process is None or (may_restart and not pod.is_running):
            self._start(pod, manifest["spec"]["volumes"])
        status = pod.status()
        ready = [
            {"type": "Ready", "status": condition["status"]}
            for condition in manifest["status"].get("conditions", [])
            if condition["type"] == "Ready"
        ]
        if (manifest["status"]["phase"], ready) != (status["phase"], status["conditions"]):
            self._api.attempt("PUT", f"{path}/status", manifest | {"status": status})

    def _free_network_node(self) -> int:
        used = {pod.network_node for pod in self._pods.values() if pod.needs_address}
        assert len(used) < len(POD_NODES), "all addresses are in use"
        return next(number for number in self._network_nodes if number not in used)

    def _start(self, pod: Pod, volumes: list[Any]) -> None:
        place = Path(tempfile.mkdtemp(prefix=f"{pod.name}-", dir=self.directory / "containers"))
        script = [PRIVATE_FILES, f"mount --bind {self.directory}/hosts /etc/hosts"]
        script.append("echo 'hosts: files' > etc-nsswitch; mv etc-nsswitch /etc/nsswitch.conf")
        sources = {volume["name"]: volume for volume in volumes}
        for mount in pod.container["volumeMounts"]:
            target = mount["mountPath"]
            assert target.startswith(("/etc/", "/var/lib/")), f"{target} is not private"
            source = self._volume(sources[mount["name"]], place)
            script.append(f"mkdir -p {target}; mount --bind {source} {target}")
        variables = self._variables(pod)
        settings = [f"{name}={value}" for name, value in variables.items()]
        image = [f"PATH={self.directory}/bin:/usr/bin:/bin", f"PYTHONPATH={ROOT}", *IMAGE_VARIABLES]
        prefix = f"{AS_IMAGE_USER} env -i {shlex.join([*image, *settings])}"
        command = [expand(word, variables) for word in pod.container["command"]]
        script.append(f"exec {prefix} {shlex.join(command)}")
        unshare = ["unshare", "--mount", "sh", "-ec", "\n".join(script)]
        with (self.directory / f"{pod.name}.log").open("ab") as log:
            pod.process = subprocess.Popen(
                self._network.command(pod.network_node, unshare), cwd=place, stdout=log, stderr=log
            )
        pod.started = pod.last_alive = time.monotonic()
        pod.probe_name = "startupProbe"
        enter = f'exec nsenter --target={pod.process.pid} --net --mount {prefix} "$@"'
        (self.directory / "exec" / pod.name).write_text(enter)

    def _volume(self, volume: Any, place: Path) -> Path:
        """Return a directory with the volume's contents."""
        if claim := volume.get("persistentVolumeClaim"):
            found = self._api.get(f"{OBJECTS}/persistentvolumeclaims/{claim['claimName']}")
            return self.directory / "volumes" / str(found["spec"]["volumeName"])
        files = self.secret(volume["secret"]["secretName"])
        if items := volume["secret"].get("items"):
            files = {item["path"]: files[item["key"]] for item in items}
        (directory := place / str(volume["name"])).mkdir()
        for name, content in files.items():
            (directory / name).write_text(content)
        return directory

    def _variables(self, pod: Pod) -> dict[str, str]:
        variables: dict[str, str] = {}
        for source in pod.container.get("envFrom", []):
            if "secretRef" in source:
                variables |= self.secret(source["secretRef"]["name"])
            else:
                name = source["configMapRef"]["name"]
                variables |= self._api.get(f"{OBJECTS}/configmaps/{name}")["data"]
        for variable in pod.container["env"]:
            match variable.get("valueFrom"):
                case {"secretKeyRef": {"name": name, "key": key}}:
                    value = self.secret(name)[key]
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    value = pod.name
                case source:
                    assert source is None, f"unsupported source: {source}"
                    value = expand(variable.get("value", ""), variables)
            variables[variable["name"]] = value
        return variables

    def secret(self, name: str) -> dict[str, str]:
        data = self._api.get(f"{OBJECTS}/secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}


def expand(text: str, variables: dict[str, str]) -> str:
    """Replace $(NAME) and $$ as the kubelet does in commands and variables."""
    return re.sub(
        r"\$\$|\$\(([^)]*)\)",
        lambda found: "$" if found[0] == "$$" else variables.get(found[1], found[0]),
        text,
    )
