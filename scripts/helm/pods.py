"""Runs the pods of the chart as processes, in place of a kubelet and a container engine.

Each pod has its own network, host name and root directory, and runs as the user of its
specification. Names resolve through /etc/hosts.
"""

import base64
import http.client
import os
import shlex
import shutil
import ssl
import subprocess
from pathlib import Path
from typing import Any

from api_server import NAMESPACE, ApiServer, run

NODES = [f"ranch-{ordinal}" for ordinal in range(5)]
# A Deployment starts new pods before it stops the old ones.
ROUTERS = [f"router-{number}" for number in range(4)]
PLACES = [*NODES, *ROUTERS, "backup", "founding"]
ADDRESSES = {name: f"10.77.0.{10 + n}" for n, name in enumerate(PLACES)}
SERVICE = f"ranch.{NAMESPACE}.svc"


def build_network() -> None:
    """Connect a network namespace for each pod to a bridge."""
    run("mount", "-t", "tmpfs", "none", "/run")
    commands = ["link set lo up", "link add br0 type bridge", "addr add 10.77.0.1/24 dev br0"]
    for name, address in ADDRESSES.items():
        commands += [
            f"netns add {name}",
            f"link add {name} type veth peer name eth0 netns {name}",
            f"link set {name} master br0 up",
            f"-n {name} addr add {address}/24 dev eth0",
            f"-n {name} link set eth0 up",
            f"-n {name} link set lo up",
        ]
    for command in [*commands, "link set br0 up"]:
        run("ip", *command.split())


class Pod:
    """A running pod with one container. Its root directory and volumes outlive it."""

    def __init__(self, api: ApiServer, root: Path, binary: str, template: Any, zone: str) -> None:
        self.name, self.template, self._api, self._root = root.name, template, api, root
        spec = template["spec"]
        [self._container] = spec["containers"]
        self._user = user = spec["securityContext"]["runAsUser"]
        self._check_admission()
        self._fill(root, user)
        values = {it["name"]: self._value(it, zone) for it in self._container.get("env", [])}
        self._environment = environment = {key: it for key, it in values.items() if it is not None}
        arguments = self._container["args"]
        for name, value in environment.items():
            arguments = [argument.replace(f"$({name})", value) for argument in arguments]
        script = f"""set -e
            echo {self.name} > /proc/sys/kernel/hostname
            mount --bind -o ro {shlex.quote(binary)} {root}/ranch
            for dir in usr proc dev; do mount --rbind /$dir {root}/$dir; done
            exec chroot --userspec={user}:{user} {root} /ranch "$@"
        """
        command = ["ip", "netns", "exec", self.name, "unshare", "--uts", "--mount"]
        with root.with_suffix(".log").open("a") as log:
            self.process = subprocess.Popen(
                [*command, "sh", "-c", script, "sh", *arguments],
                env={"PATH": os.environ["PATH"], **environment},
                stdout=log,
                stderr=log,
            )

    def _check_admission(self) -> None:
        """Have the API server validate the pod, under the security standard `restricted`."""
        pod = {"metadata": {"name": "admission"}, "spec": self.template["spec"]}
        self._api.create("pods?dryRun=All", pod)

    def _fill(self, root: Path, user: int) -> None:
        for directory in ["usr", "proc", "dev", "etc"]:
            (root / directory).mkdir(parents=True, exist_ok=True)
        for link in ["lib", "lib64"]:
            if not (root / link).is_symlink():
                (root / link).symlink_to(f"usr/{link}")
        (root / "ranch").touch()
        hosts = [f"{ADDRESSES[node]} {node}.ranch-nodes.{NAMESPACE}.svc\n" for node in NODES]
        selector = self._api.get("api/v1", "services/ranch")["spec"]["selector"]
        behind_service = ROUTERS if "router" in selector.values() else NODES
        hosts += [f"{ADDRESSES[name]} {SERVICE}\n" for name in behind_service]
        (root / "etc/hosts").write_text("".join(hosts))
        (root / "etc/host.conf").write_text("multi on\n")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        for mount in self._container.get("volumeMounts", []):
            (root / mount["mountPath"][1:]).mkdir(parents=True, exist_ok=True)
        projected = self.project()
        for mount in self._container.get("volumeMounts", []):
            if mount["name"] not in projected:
                shutil.chown(root / mount["mountPath"][1:], user, user)

    def project(self) -> list[str]:
        """Bring the volumes with a Secret or ConfigMap up to date, and return their names."""
        places = {it["name"]: it["mountPath"][1:] for it in self._container.get("volumeMounts", [])}
        projected = []
        for volume in self.template["spec"].get("volumes", []):
            if source := volume.get("secret") or volume.get("configMap"):
                projected.append(volume["name"])
                for name, data in self._files(source).items():
                    file = self._root / places[volume["name"]] / name
                    if not file.exists() or file.read_bytes() != data:
                        (draft := file.with_name(".draft")).write_bytes(data)
                        draft.chmod(source["defaultMode"])
                        shutil.chown(draft, 0, self._user)
                        draft.replace(file)
        return projected

    def _files(self, source: Any) -> dict[str, bytes]:
        if "secretName" not in source:
            texts = self._api.get("api/v1", f"configmaps/{source['name']}")["data"]
            return {name: text.encode() for name, text in texts.items()}
        data = self._api.get("api/v1", f"secrets/{source['secretName']}")["data"]
        items = source.get("items") or [{"key": key, "path": key} for key in data]
        return {item["path"]: base64.b64decode(data[item["key"]]) for item in items}

    def _value(self, variable: Any, zone: str) -> str | None:
        if "value" in variable:
            return str(variable["value"])
        for kind, field in [("secretKeyRef", "secretName"), ("configMapKeyRef", "name")]:
            if source := variable["valueFrom"].get(kind):
                try:
                    return self._files({field: source["name"]})[source["key"]].decode()
                except (ConnectionError, KeyError):
                    if source.get("optional"):
                        return None
                    raise
        return zone

    def _probe(self, kind: str) -> bool:
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has exited with {self.process.returncode}")
        probe = self._container[kind]["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        # A kubelet does not verify certificates either.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        address = ADDRESSES[self.name], ports[probe["port"]]
        connection = http.client.HTTPSConnection(*address, context=context, timeout=5)
        connection.request("GET", probe["path"])
        return connection.getresponse().status == http.HTTPStatus.OK

    def is_ready(self) -> bool:
        """Whether the pod runs and its readiness probe succeeds. Also updates its volumes."""
        self.project()
        return self.process.poll() is None and self._probe("readinessProbe")

    def is_alive(self) -> bool:
        """Whether the probes succeed that would restart the container."""
        kinds = [kind for kind in ["startupProbe", "livenessProbe"] if kind in self._container]
        return all(map(self._probe, kinds))

    def execute(self, *arguments: str) -> str:
        """Run `ranch` in the container, as `kubectl exec` does."""
        variables = [f"{name}={value}" for name, value in self._environment.items()]
        enter = ["nsenter", f"--target={self.process.pid}", "--net", "--uts", "--mount", "--root"]
        user = [f"--setuid={self._user}", f"--setgid={self._user}"]
        return run("env", *variables, *enter, "--wd", *user, "/ranch", *arguments)
