"""The manifest, and the manual's commands for it, with real nodes."""

import json
import re
import shutil
import tempfile
import unittest
from pathlib import Path

import kubernetes_validate
import yaml
from kubelet import PODS, Kubelet, eventually

PACKAGING = Path(__file__).resolve().parent.parent
MANUAL = (PACKAGING.parent / "docs/operate/kubernetes.md").read_text()
CREATE, REVOKE, NEW_NODE, SWAP = re.findall(r"```sh\n(.*?)```", MANUAL, re.DOTALL)


def assert_two_lost_volumes_begin_no_cluster(kubelet: Kubelet) -> None:
    kubelet.stop(PODS[2])
    kubelet.stop(PODS[1])
    kubelet.restart(PODS[0], loses_volume=True)
    shutil.rmtree(kubelet.volume(PODS[1], "disk"))
    shutil.rmtree(kubelet.folder / "pods" / PODS[1])
    kubelet.start(PODS[1])
    write = Cluster.command("put greeting again --deadline 4")
    ended = kubelet.shell(write)
    assert ended.returncode == 1, ended
    kubelet.start(PODS[2])
    ended = kubelet.shell(write)
    assert ended.returncode == 1, ended


class Schema(unittest.TestCase):
    def test_every_object_is_valid_in_the_oldest_supported_version(self) -> None:
        for document in yaml.safe_load_all((PACKAGING / "kubernetes.yaml").read_text()):
            kubernetes_validate.validate(document, "1.31", strict=True)


class Groups(unittest.TestCase):
    def test_the_pods_begin_with_the_groups_of_their_secret_and_not_again_on_two_lost_volumes(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "packaging").mkdir()
        shutil.copy(PACKAGING / "kubernetes.yaml", folder / "packaging")
        kubelet = Kubelet(folder)
        self.addCleanup(kubelet.close)
        create = CREATE.replace("founding", "groups").replace("literal=PLIMSOLL_MEMBERS=1,2,3", "file=data/node-1")
        create = create.replace("&& kubectl delete secret plimsoll-groups", "")
        kubelet.shell("plimsoll init --nodes 3 --groups 2 --out data\n" + create).check_returncode()
        listed = kubelet.shell(Cluster.command("group list --json"))
        self.assertEqual(len(json.loads(listed.stdout)["groups"]), 2)
        kubelet.shell(Cluster.command("put greeting hello")).check_returncode()
        self.assertIn("plimsoll-groups", kubelet.secrets)
        assert_two_lost_volumes_begin_no_cluster(kubelet)


class Cluster(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.folder / "packaging").mkdir()
        shutil.copy(PACKAGING / "kubernetes.yaml", self.folder / "packaging")
        self.kubelet = Kubelet(self.folder)
        self.addCleanup(self.kubelet.close)
        self.succeeds(CREATE)
        self.succeeds(self.command("put greeting hello"))

    def succeeds(self, script: str) -> str:
        ended = self.kubelet.shell(script)
        self.assertEqual(ended.returncode, 0, ended.stderr)
        return ended.stdout

    @staticmethod
    def command(words: str, who: str = "client", node: int = 1, pod: str = PODS[0]) -> str:
        return f"plimsoll {words} --cluster credentials/{who} --node {node}={pod}.plimsoll:7400"

    def test_a_pod_sees_only_its_own_key_and_data_needs_a_token(self) -> None:
        kubelet = self.kubelet
        token = (self.folder / "tokens").read_text().split()[1]
        for number, pod in enumerate(PODS, 1):
            own = (self.folder / f"credentials/node-{number}/key.pem").read_bytes()
            for container in kubelet.spec["initContainers"] + kubelet.spec["containers"]:
                files = (file for mount in kubelet.mounts(pod, container).values() for file in mount.rglob("*.pem"))
                self.assertEqual({text for file in files if b"PRIVATE KEY" in (text := file.read_bytes())}, {own})
            self.assertEqual(kubelet.get(pod, "/v1/scan"), 401)
            self.assertEqual(kubelet.get(pod, "/v1/scan", {"Authorization": f"Bearer {token}"}), 200)

    def test_a_revocation_reaches_running_pods_and_outlasts_a_restart(self) -> None:
        self.succeeds("plimsoll certs client ann --authority credentials/authority --out credentials/ann")
        self.succeeds(self.command("put a 1", "ann"))
        self.succeeds(REVOKE)

        def is_refused(node: int) -> bool:
            ended = self.kubelet.shell(self.command("put a 2 --deadline 3", "ann", node, PODS[node - 1]))
            return ended.returncode == 1 and "revoked" in ended.stderr

        eventually("all pods have reloaded", lambda: all("reloaded" in self.kubelet.log(pod) for pod in PODS))
        self.kubelet.restart(PODS[0])
        eventually("ann is refused everywhere", lambda: all(is_refused(node) for node in (1, 2, 3)))
        eventually("others still read", lambda: self.kubelet.shell(self.command("get a")).stdout == "1\n")

    def test_a_pod_with_a_lost_volume_rejoins_and_counts_in_the_majority(self) -> None:
        kubelet = self.kubelet
        kubelet.restart(PODS[2], loses_volume=True)
        self.assertFalse(kubelet.probe(PODS[2], "readiness"))
        self.succeeds(NEW_NODE)
        self.succeeds(SWAP)
        eventually("the pod is ready", lambda: kubelet.probe(PODS[2], "readiness"))
        kubelet.stop(PODS[0])
        kubelet.restart(PODS[1])
        read = self.command("txn put b 2 get greeting", node=4, pod=PODS[2])
        eventually("the new node commits with one other", lambda: "hello" in kubelet.shell(read).stdout)

    def test_two_lost_volumes_begin_no_cluster_although_the_founding_secret_has_stayed(self) -> None:
        kubelet = self.kubelet
        self.succeeds(next(line for line in CREATE.splitlines() if "--from-literal" in line))
        assert_two_lost_volumes_begin_no_cluster(kubelet)
