"""A real Kubernetes API server with its etcd on loopback, and Helm as its client."""

import http.client
import json
import os
import secrets
import shutil
import ssl
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

URL = "https://127.0.0.1:6443"
NAMESPACE = "farm"
PROGRAMS = f"{Path.home()}/.cache/ranch/programs/bin:{os.environ['PATH']}"
# The programs inherit nothing that could point to another cluster.
ENVIRONMENT = {"PATH": PROGRAMS}


class CommandError(Exception):
    """A command has failed. The message is its output."""


def run(*command: object) -> str:
    """Run a command that must succeed, and return its output."""
    words = [str(word) for word in command]
    done = subprocess.run(words, check=False, capture_output=True, text=True, env=ENVIRONMENT)
    if done.returncode:
        raise CommandError(done.stdout + done.stderr)
    return done.stdout


def wait_until(what: str, condition: Callable[[], object], limit_s: float = 120) -> None:
    """Poll a condition. A failed connection counts as false."""
    deadline = time.monotonic() + limit_s
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except OSError:
            pass
        time.sleep(0.2)
    raise TimeoutError(what)


class ApiServer:
    """The servers run until the namespace of this process ends."""

    def __init__(self, home: Path) -> None:
        self._home, self._token = home, secrets.token_hex(16)
        (home / "tokens.csv").write_text(f"{self._token},admin,1,system:masters\n")
        run("openssl", "genrsa", "-out", home / "accounts.key", "2048")
        self._start("etcd", f"--data-dir={home}/etcd", "--unsafe-no-fsync")
        self._start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--cert-dir={home}",
            f"--token-auth-file={home}/tokens.csv",
            f"--service-account-issuer={URL}",
            f"--service-account-key-file={home}/accounts.key",
            f"--service-account-signing-key-file={home}/accounts.key",
            "--service-cluster-ip-range=10.96.0.0/24",
        )
        wait_until("the API server", lambda: self.call("/api/v1/namespaces/default"))
        cluster = {"server": URL, "certificate-authority": f"{home}/apiserver.crt"}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (home / "kubeconfig").write_text(json.dumps(config))
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        self.create("serviceaccounts", {"metadata": {"name": "default"}})

    def _start(self, program: str, *arguments: str) -> None:
        command = [shutil.which(program, path=PROGRAMS) or program, *arguments]
        with (self._home / f"{program}.log").open("w") as log:
            subprocess.Popen(command, stdout=log, stderr=log, env=ENVIRONMENT)

    def call(self, path: str, body: object = None, method: str = "POST") -> Any:
        """Send a GET, or another request with a body."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        context = ssl.create_default_context(cafile=self._home / "apiserver.crt")
        connection = http.client.HTTPSConnection("127.0.0.1", 6443, context=context, timeout=30)
        connection.request("GET" if data is None else method, path, data, headers)
        response = connection.getresponse()
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise ConnectionError(f"{path}: {response.read().decode()}")
        return json.load(response)

    def get(self, group: str, name: str) -> Any:
        """Read an object, such as ("apis/apps/v1", "deployments/ranch-router")."""
        return self.call(f"/{group}/namespaces/{NAMESPACE}/{name}")

    def create(self, kind: str, body: object) -> None:
        """Create an object of the core group."""
        self.call(f"/api/v1/namespaces/{NAMESPACE}/{kind}", body)

    def patch(self, path: str, change: object) -> None:
        """Merge a change into an object of the core group, such as "pods/ranch-0/status"."""
        self.call(f"/api/v1/namespaces/{NAMESPACE}/{path}", change, "PATCH")

    def delete(self, group: str, name: str, **options: object) -> None:
        """Delete an object."""
        self.call(f"/{group}/namespaces/{NAMESPACE}/{name}", options, "DELETE")

    def start_controllers(self, *names: str) -> None:
        """Run some of Kubernetes' own controllers."""
        self._start(
            "kube-controller-manager",
            f"--kubeconfig={self._home}/kubeconfig",
            f"--controllers={','.join(names)}",
            "--leader-elect=false",
            "--secure-port=0",
        )

    def helm(self, *arguments: object) -> str:
        """Run Helm against this server."""
        config = f"--kubeconfig={self._home}/kubeconfig"
        return run("env", f"HOME={self._home}", "helm", config, "-n", NAMESPACE, *arguments)
