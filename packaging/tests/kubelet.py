"""Runs the pods of the Kubernetes manifest as processes on loopback.

Each pod has a directory that stands for its root, in which mounts are symbolic links. Paths and
addresses in its commands and variables are rewritten to match; nothing else is changed.
"""

import os
import random
import re
import shutil
import socket
import ssl
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

PROGRAM = str(Path(os.environ["PLIMSOLL"]).resolve())
TIMEOUT_S = 90
PODS = ("plimsoll-1", "plimsoll-2", "plimsoll-3")
# Without the caller's proxies, cloud credentials and Plimsoll settings.
ENVIRONMENT = {"PATH": f"{Path(PROGRAM).parent}{os.pathsep}{os.environ['PATH']}"}

Object = dict[str, Any]


def eventually(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < deadline, f"timed out until {what}"
        time.sleep(0.1)


def free_ports(kind: socket.SocketKind) -> dict[str, int]:
    """Below the ephemeral range, so that no outgoing connection takes one in the meantime."""
    ports: set[int] = set()
    while len(ports) < len(PODS):
        port = random.randrange(20_000, 24_000)
        with socket.socket(type=kind) as probe, suppress(OSError):
            probe.bind(("127.0.0.1", port))
            ports.add(port)
    return dict(zip(PODS, ports, strict=True))


class Kubelet:
    """The secrets, volumes and pods of one namespace."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.secrets: dict[str, dict[str, bytes]] = {}
        self.objects: dict[str, Object] = {}
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.quic = free_ports(socket.SOCK_DGRAM)
        self.http = free_ports(socket.SOCK_STREAM)

    @property
    def spec(self) -> Object:
        spec: Object = self.objects["StatefulSet"]["spec"]["template"]["spec"]
        return spec

    def shell(self, script: str) -> subprocess.CompletedProcess[str]:
        """Runs commands as an operator, then carries out their calls of kubectl in order."""
        calls = self.folder / "kubectl-calls"
        calls.write_text("")
        recorder = f'kubectl() {{ [ "$*" = "apply -f -" ] || echo "$*" >>"{calls}"; }}\n'
        ended = subprocess.run(
            ["bash", "-euc", recorder + self.on_loopback(script)],
            cwd=self.folder,
            env=ENVIRONMENT,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        for call in calls.read_text().splitlines():
            self.kubectl(call.split())
        return ended

    def kubectl(self, words: list[str]) -> None:
        match words:
            case ["create", "secret", "generic", name, source] if source.startswith("--from-literal="):
                _, key, value = source.split("=")
                self.secrets[name] = {key: value.encode()}
            case ["create", "secret", "generic", name, source, *piped]:
                assert piped or name not in self.secrets, f"{name} already exists"
                path = self.folder / source.removeprefix("--from-file=")
                files = path.iterdir() if path.is_dir() else [path]
                self.secrets[name] = {file.name: file.read_bytes() for file in files}
            case ["delete", "secret", name]:
                del self.secrets[name]
            case ["apply", "-f", file]:
                documents = yaml.safe_load_all((self.folder / file).read_text())
                self.objects = {document["kind"]: document for document in documents}
                for pod in PODS:
                    if pod not in self.running:
                        self.start(pod)
            case ["rollout", "status", "statefulset/plimsoll"]:
                eventually("all pods are ready", lambda: all(self.probe(pod, "readiness") for pod in PODS))
            case ["delete", claim, pod] if claim == pod.replace("pod/", "pvc/disk-"):
                self.restart(pod.removeprefix("pod/"), loses_volume=True)
            case _:
                raise AssertionError(f"kubectl {words} is not simulated")
        for pod in self.running:
            self.project(pod)

    def on_loopback(self, text: str) -> str:
        return re.sub(r"(plimsoll-\d)\.plimsoll:7400", lambda found: f"127.0.0.1:{self.quic[found[1]]}", text)

    def volume(self, pod: str, name: str) -> Path:
        return self.folder / (f"claims/disk-{pod}" if name == "disk" else f"pods/{pod}/volumes/{name}")

    def root(self, pod: str) -> Path:
        return self.folder / "pods" / pod / "root"

    def project(self, pod: str) -> None:
        """Brings the secrets into a pod's volumes, readable by the group as under `fsGroup`."""
        for volume in self.spec["volumes"]:
            sources = volume.get("projected", {}).get("sources", [volume])
            wanted = {}
            for source in (source["secret"] for source in sources if "secret" in source):
                name = source.get("name") or source["secretName"]
                assert name in self.secrets or source.get("optional"), f"no secret {name}"
                secret = self.secrets.get(name, {})
                for item in source.get("items", [{"key": key, "path": key} for key in secret]):
                    if item["key"] in secret or not source.get("optional"):
                        wanted[item["path"]] = secret[item["key"]]
            folder = self.volume(pod, volume["name"])
            folder.mkdir(parents=True, exist_ok=True)
            if "emptyDir" in volume:
                continue
            for path, content in wanted.items():
                (folder / path).parent.mkdir(exist_ok=True)
                (folder / "new").write_bytes(content)
                (folder / "new").chmod(0o644)
                (folder / "new").replace(folder / path)
            for file in list(folder.rglob("*")):
                if file.is_file() and str(file.relative_to(folder)) not in wanted:
                    file.unlink()

    def mounts(self, pod: str, container: Object) -> dict[str, Path]:
        """What a container sees at each mount path."""
        return {
            mount["mountPath"]: self.volume(pod, mount["name"]) / mount.get("subPathExpr", "").replace("$(POD)", pod)
            for mount in container["volumeMounts"]
        }

    def run(self, pod: str, container: Object) -> subprocess.Popen[bytes]:
        root = self.root(pod)
        shutil.rmtree(root, ignore_errors=True)
        for path, source in self.mounts(pod, container).items():
            link = root / path.lstrip("/")
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(source)
        variables = {}
        for source in container.get("envFrom", []):
            if secret := source.get("secretRef"):
                assert secret["optional"]
                variables |= {key: value.decode() for key, value in self.secrets.get(secret["name"], {}).items()}
                continue
            assert source["configMapRef"]["name"] == self.objects["ConfigMap"]["metadata"]["name"]
            variables |= self.objects["ConfigMap"]["data"]
        for variable in container["env"]:
            is_name = variable.get("valueFrom") == {"fieldRef": {"fieldPath": "metadata.name"}}
            variables[variable["name"]] = pod if is_name else variable["value"]

        def local(text: str) -> str:
            text = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)
            text = self.on_loopback(text).replace("0.0.0.0:7443", f"127.0.0.1:{self.http[pod]}")
            return re.sub(r'(^|[ "])/(?=\w)', lambda found: f"{found[1]}{root}/", text)

        environment = {name: local(value) for name, value in variables.items()}
        environment |= {"HOSTNAME": pod, "PLIMSOLL_LISTEN": f"127.0.0.1:{self.quic[pod]}"}
        command = container.get("command", [PROGRAM]) + [local(word) for word in container["args"]]
        with (self.folder / f"{pod}.log").open("ab") as log:
            return subprocess.Popen(command, env=ENVIRONMENT | environment, stdout=log, stderr=log)

    def start(self, pod: str) -> None:
        self.volume(pod, "disk").mkdir(parents=True, exist_ok=True)
        self.project(pod)
        for container in self.spec["initContainers"]:
            assert self.run(pod, container).wait(TIMEOUT_S) == 0, self.log(pod)
        self.running[pod] = self.run(pod, self.spec["containers"][0])
        eventually(f"{pod} has started", lambda: self.probe(pod, "startup"))

    def stop(self, pod: str) -> None:
        process = self.running.pop(pod)
        process.kill()
        process.wait()

    def restart(self, pod: str, *, loses_volume: bool = False) -> None:
        self.stop(pod)
        shutil.rmtree(self.folder / "pods" / pod)
        if loses_volume:
            shutil.rmtree(self.volume(pod, "disk"))
        self.start(pod)

    def close(self) -> None:
        for pod in list(self.running):
            self.stop(pod)

    def log(self, pod: str) -> str:
        return (self.folder / f"{pod}.log").read_text()

    def get(self, pod: str, path: str, headers: dict[str, str] | None = None) -> int | None:
        """The status of an HTTPS request, or None without an answer."""
        request = urllib.request.Request(f"https://127.0.0.1:{self.http[pod]}{path}", headers=headers or {})
        tls = ssl.create_default_context(cafile=self.folder / "credentials/client/authority.pem")
        tls.check_hostname = False
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
        try:
            with opener.open(request, timeout=15) as answer:
                return int(answer.status)
        except urllib.error.HTTPError as error:
            error.close()
            return error.code
        except OSError:
            return None

    def probe(self, pod: str, kind: str) -> bool:
        assert self.running[pod].poll() is None, self.log(pod)
        probe = self.spec["containers"][0][f"{kind}Probe"]["httpGet"]
        assert probe["scheme"] == "HTTPS"
        return self.get(pod, probe["path"]) == 200
