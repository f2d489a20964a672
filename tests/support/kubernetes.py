"""A real control plane of Kubernetes, and a substitute for the kubelet that runs its pods with Podman.

The API server, the controllers and the scheduler decide which pods exist, and when each is replaced. The substitute
runs their commands with their environment, volumes, user and probes. Volumes are folders, DNS and Services are a hosts
file, and resources are not limited. A container that exits is an error.
"""

from __future__ import annotations

import base64
import json
import os
import re
import secrets
import subprocess
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from support.containers import PODMAN, ROOT, Network, run, succeeds, until_slowly
from support.server import free_port

PROGRAMS = ROOT / ".cache/kubernetes/bin"
CHART = ROOT / "deploy/charts/headwater"
DOMAIN = "default.svc.cluster.local"
CONTROLLERS = "statefulset,deployment,replicaset,disruption,serviceaccount,persistentvolume-binder"


class Kubernetes:
    """Has four machines in three zones. The namespace `default` enforces the restricted Pod Security level."""

    def __init__(self, folder: Path, network: Network, cleanup: ExitStack) -> None:
        self.folder = folder
        self.network = network
        self.cleanup = cleanup
        self.config = f"--kubeconfig={folder}/kubeconfig"
        self.pods: dict[str, Any] = {}
        self.ready: set[str] = set()
        self._start_control_plane()
        self.kubectl("label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        for index, zone in enumerate("aabc"):
            labels = {"kubernetes.io/hostname": f"machine-{index}", "topology.kubernetes.io/zone": zone}
            room = {"cpu": "64", "memory": "256Gi", "pods": "10"}
            self.create("Node", {"name": f"machine-{index}", "labels": labels}, status={"capacity": room})
        for index in range(5):
            spec = {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
            self.create("PersistentVolume", {"name": f"volume-{index}"}, spec=spec)

    def _spawn(self, program: str, *options: str) -> None:
        with (self.folder / f"{program}.log").open("w") as log:
            process = subprocess.Popen([PROGRAMS / program, *options], cwd=self.folder, stdout=log, stderr=log)
        self.cleanup.enter_context(process)
        self.cleanup.callback(process.kill)

    def _start_control_plane(self) -> None:
        port = free_port(3)
        token = secrets.token_hex()
        etcd, peers = (f"http://127.0.0.1:{port + step}" for step in (1, 2))
        (self.folder / "tokens").write_text(f"{token},test,test,system:masters\n")
        run("openssl", "genrsa", "-out", self.folder / "accounts.key")
        self._spawn("etcd", "--listen-client-urls", etcd, "--advertise-client-urls", etcd, "--listen-peer-urls", peers)
        self._spawn(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--secure-port={port}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--cert-dir=.",
            "--token-auth-file=tokens",
            "--service-account-issuer=test",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--disable-admission-plugins=TaintNodesByCondition",
            # The default from Kubernetes 1.35 on.
            "--feature-gates=PodTopologyLabelsAdmission=true",
        )
        self.kubectl("config", "set-cluster", "c", f"--server=https://127.0.0.1:{port}", "--insecure-skip-tls-verify")
        self.kubectl("config", "set-credentials", "u", f"--token={token}")
        self.kubectl("config", "set-context", "test", "--cluster=c", "--user=u")
        self.kubectl("config", "use-context", "test")
        log = self.folder / "kube-apiserver.log"
        until_slowly(lambda: succeeds(PROGRAMS / "kubectl", self.config, "get", "--raw=/readyz"), log.read_text)
        alone = [self.config, "--leader-elect=false", "--secure-port=0"]
        self._spawn("kube-controller-manager", *alone, f"--controllers={CONTROLLERS}")
        self._spawn("kube-scheduler", *alone)

    def kubectl(self, *words: object, stdin: str = "") -> str:
        return run(PROGRAMS / "kubectl", self.config, f"--cache-dir={self.folder}/cache", *words, stdin=stdin)

    def get(self, *words: str) -> Any:
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def create(self, kind: str, metadata: object, **fields: object) -> None:
        manifest = {"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}
        self.kubectl("create", "--filename=-", stdin=json.dumps(manifest))

    def install(self, values: dict[str, Any]) -> None:
        """Installs or upgrades the release `headwater`, and waits for the rollout."""
        upgrade = ["upgrade", "--install", "headwater", CHART, "--values=-"]
        run(PROGRAMS / "helm", self.config, *upgrade, stdin=json.dumps(values))

        def is_rolled_out() -> bool:
            nodes = self.get("statefulset/headwater")
            counts = {nodes["status"].get(name) for name in ("replicas", "updatedReplicas", "readyReplicas")}
            is_current = nodes["status"].get("observedGeneration") == nodes["metadata"]["generation"]
            return is_current and counts == {nodes["spec"]["replicas"]}

        self.run_until(is_rolled_out)

    def run_until(self, condition: Callable[[], object]) -> None:
        def step() -> object:
            objects = self.get("pods,services")["items"]
            self.pods = {one["metadata"]["name"]: one for one in objects if one["spec"].get("nodeName")}
            for name, pod in self.pods.items():
                self._sync(name, pod)
            self._publish([one for one in objects if "selector" in one["spec"]])
            return condition()

        until_slowly(step, lambda: self.kubectl("get", "pods,events"))

    def _sync(self, name: str, pod: Any) -> None:
        if "deletionTimestamp" in pod["metadata"]:
            self.ready.discard(name)
            assert self.network.remove(name, pod["spec"]["terminationGracePeriodSeconds"]) == 0
            self.kubectl("delete", "pod", name, "--force", "--wait=false")
        elif name not in self.network.addresses:
            self._start(name, pod)
        elif (is_ready := self._probe(name, "readinessProbe")) != (name in self.ready):
            assert self._probe(name, "livenessProbe")
            self.ready ^= {name}
            status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
            self.kubectl("patch", "pod", name, "--subresource=status", "--patch", json.dumps({"status": status}))
        elif not is_ready:
            assert run(*PODMAN, "inspect", "--format={{.State.Status}}", name).strip() == "running"

    def _probe(self, name: str, kind: str) -> bool:
        (container,) = self.pods[name]["spec"]["containers"]
        if kind not in container:
            return True
        get = container[kind]["httpGet"]
        port = next(port["containerPort"] for port in container["ports"] if port["name"] == get["port"])
        url = f"{get['scheme']}://{self.network.addresses[name]}:{port}{get['path']}"
        return succeeds(*self.network.enter, "curl", "--fail", "--insecure", "--max-time", 60, url)

    def _publish(self, services: list[Any]) -> None:
        names = {}
        for name in self.pods.keys() & self.network.addresses:
            pod = self.pods[name]
            for service in services:
                spec = service["spec"]
                host = service["metadata"]["name"]
                is_selected = spec["selector"].items() <= pod["metadata"]["labels"].items()
                if is_selected and (name in self.ready or spec.get("publishNotReadyAddresses")):
                    prefix = f"{name}." if pod["spec"].get("subdomain") == host else ""
                    names[f"{prefix}{host}.{DOMAIN}"] = self.network.addresses[name]
        self.network.publish(names)

    def _start(self, name: str, pod: Any) -> None:
        (container,) = pod["spec"]["containers"]
        user = pod["spec"]["securityContext"]
        command = [*self.network.connect(name), "--detach", f"--user={user['runAsUser']}:{user['runAsGroup']}"]
        command += ["--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--security-opt=no-new-privileges"]
        fields = {f"metadata.labels['{key}']": value for key, value in pod["metadata"]["labels"].items()}
        fields["status.hostIP"] = self.network.addresses[name]
        variables: dict[str, str] = {}
        for entry in container["env"]:
            if "valueFrom" in entry:
                variables[entry["name"]] = fields.get(entry["valueFrom"]["fieldRef"]["fieldPath"], "")
            else:
                variables[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], entry["value"])
        command += [f"--env={key}={value}" for key, value in variables.items()]
        volumes = {volume["name"]: self._volume(pod, volume) for volume in pod["spec"]["volumes"]}
        for mount in container["volumeMounts"]:
            mode = "ro" if mount.get("readOnly") else "rw"
            command.append(f"--volume={volumes[mount['name']]}:{mount['mountPath']}:{mode}")
        run(*command, f"--entrypoint={json.dumps(container['command'])}", container["image"], *container["args"])

    def _volume(self, pod: Any, volume: Any) -> Path:
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        folder = self.folder / (claim or f"{pod['metadata']['uid']}-{volume['name']}")
        folder.mkdir(exist_ok=True)
        os.chown(folder, 0, pod["spec"]["securityContext"]["fsGroup"])
        folder.chmod(0o2775)
        if source := volume.get("configMap"):
            for key, text in self.get("configmap", source["name"])["data"].items():
                (folder / key).write_text(text)
        elif source := volume.get("secret"):
            data = self.get("secret", source["secretName"])["data"]
            for item in source.get("items") or [{"key": key, "path": key} for key in data]:
                (folder / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))
        return folder
