"""A cluster whose certificates come from a company's own authority, made with OpenSSL."""

import signal
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

from kubelet import ENVIRONMENT, PROGRAM, TIMEOUT_S, eventually, free_ports

ISSUE = r"""
umask 077
cluster=$(openssl rand -hex 16)
issue() { # NAME ISSUER SERIAL EXTENSIONS
  mkdir "$1"
  openssl req -new -newkey rsa:2048 -nodes -keyout "$1/key.pem" -subj "/CN=$1" |
    openssl x509 -req -CA "$2/certificate.pem" -CAkey "$2/key.pem" -set_serial "$3" -days 90 \
      -extfile <(printf "$4") -out "$1/certificate.pem"
  [ "$2" = root ] || cat "$2/certificate.pem" >>"$1/certificate.pem"
  cp root/certificate.pem "$1/authority.pem"
}
for root in root other; do
  mkdir $root
  openssl req -x509 -newkey rsa:2048 -nodes -keyout $root/key.pem -subj /CN=$root -out $root/certificate.pem
done
issue team root 1 'basicConstraints=critical,CA:true'
issue node team 2 "subjectAltName=DNS:node-1.$cluster.plimsoll\nextendedKeyUsage=serverAuth,clientAuth"
issue ann team 0x8a0f112233445566778899aabbccddee "subjectAltName=DNS:writer-ann.$cluster.plimsoll"
issue bob team 4096 "subjectAltName=DNS:writer-bob.$cluster.plimsoll"
issue web team 3 "subjectAltName=DNS:www.example.org"
issue elsewhere team 4 "subjectAltName=DNS:writer-ann.$(openssl rand -hex 16).plimsoll"
issue stranger other 5 "subjectAltName=DNS:writer-ann.$cluster.plimsoll"
cat other/certificate.pem >>stranger/authority.pem
plimsoll init --nodes 1 --out data
"""


class CompanyAuthority(unittest.TestCase):
    def shell(self, script: str) -> subprocess.CompletedProcess[str]:
        command = ["bash", "-euo", "pipefail", "-c", script]
        return subprocess.run(
            command, cwd=self.folder, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
        )

    def test_its_root_is_trusted_for_this_clusters_names_and_its_serials_revoke(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        issued = self.shell(ISSUE)
        self.assertEqual(issued.returncode, 0, issued.stderr)
        address = f"127.0.0.1:{free_ports(socket.SOCK_DGRAM).popitem()[1]}"
        log = self.folder / "log"
        serve = [PROGRAM, "serve", "--folder", "data/node-1", "--credentials", "node", "--listen", address]
        output = self.enterContext(log.open("w"))
        node = self.enterContext(subprocess.Popen(serve, cwd=self.folder, env=ENVIRONMENT, stderr=output))
        self.addCleanup(node.kill)

        def put(who: str) -> str:
            ended = self.shell(f"plimsoll put a 1 --cluster {who} --node 1={address} --deadline 3")
            return ended.stdout + ended.stderr

        def expect(who: str, words: str) -> None:
            eventually(f"{who} is told `{words}`", lambda: words in put(who))

        expect("ann", "committed ")
        expect("web", "must have exactly one")
        expect("elsewhere", "does not belong to this cluster")
        expect("stranger", "does not trust the authority")
        for who, other, printing in [
            ("ann", "bob", "-serial"),
            ("bob", "ann", "-text | grep 'Serial Number'"),
            ("ann", "bob", "-text | grep -A1 'Serial Number'"),
        ]:
            printed = self.shell(f"openssl x509 -noout -in {who}/certificate.pem {printing}").stdout
            (self.folder / "node/revoked.txt").write_text(printed)
            node.send_signal(signal.SIGHUP)
            expect(who, "revoked")
            expect(other, "committed ")
