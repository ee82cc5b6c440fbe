"""What the image relies on, as far as it can be run without a container engine."""

import json
import re
import ssl
import subprocess
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, unquote, urlsplit

from kubelet import ENVIRONMENT, PROGRAM, TIMEOUT_S

ROOT = Path(__file__).resolve().parents[2]
OBJECTS: dict[str, bytes] = {}


class Bucket(BaseHTTPRequestHandler):
    """As much of S3 as a first backup needs."""

    def answer(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
        self.end_headers()
        self.wfile.write(body)

    def key(self) -> str:
        return unquote(urlsplit(self.path).path).removeprefix("/bucket/")

    def do_PUT(self) -> None:
        OBJECTS[self.key()] = self.rfile.read(int(self.headers["Content-Length"]))
        self.answer(200)

    def do_GET(self) -> None:
        if "list-type" not in parse_qs(urlsplit(self.path).query):
            self.answer(200 if self.key() in OBJECTS else 404, OBJECTS.get(self.key(), b""))
            return
        rows = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(body)}</Size>"
            "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for key, body in sorted(OBJECTS.items())
        )
        self.answer(200, f"<ListBucketResult>{rows}</ListBucketResult>".encode())

    def log_message(self, *_: object) -> None:
        pass


class Image(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_here(self, *command: str, **variables: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            cwd=self.folder,
            env=ENVIRONMENT | variables,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )

    def succeeds(self, *command: str) -> None:
        ended = self.run_here(*command)
        self.assertEqual(ended.returncode, 0, ended.stderr)

    def test_a_backup_over_https_works_with_roots_and_names_the_cause_without(self) -> None:
        self.succeeds(PROGRAM, "init", "--nodes", "1", "--out", "data")
        for name in ("store", "other"):
            self.succeeds(PROGRAM, "certs", "all", "--nodes", "1", "--host", "127.0.0.1", "--out", name)
        serve = ["serve", "--folder", "data/node-1", "--credentials", "other/node-1", "--listen", "127.0.0.1:0"]
        with subprocess.Popen([PROGRAM, *serve], cwd=self.folder, env=ENVIRONMENT, stderr=subprocess.PIPE) as node:
            self.addCleanup(node.kill)
            self.assertTrue(any(b" serves at " in line for line in node.stderr))
            node.terminate()
            node.communicate()
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.folder / "store/node-1/certificate.pem", self.folder / "store/node-1/key.pem")
        server = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Bucket))
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.shutdown)

        def backup(roots: str) -> subprocess.CompletedProcess[str]:
            return self.run_here(
                *(PROGRAM, "backup", "s3://bucket/shop", "--folder", "data/node-1"),
                AWS_ENDPOINT=f"https://127.0.0.1:{server.server_port}",
                AWS_ACCESS_KEY_ID="dummy",
                AWS_SECRET_ACCESS_KEY="dummy",
                AWS_REGION="us-east-1",
                SSL_CERT_FILE=roots,
            )

        (self.folder / "none.pem").touch()
        self.assertIn("No CA certificates", backup("none.pem").stderr)
        self.assertIn("UnknownIssuer", backup("other/authority/certificate.pem").stderr)
        self.assertFalse(OBJECTS)
        ended = backup("store/authority/certificate.pem")
        self.assertEqual(ended.returncode, 0, ended.stderr)
        self.assertTrue(OBJECTS)

    def test_the_manuals_project_has_the_program_that_its_build_names(self) -> None:
        section = (ROOT / "docs/operate/cluster.md").read_text().split("## An image with your own thunks")[1]
        (self.folder / "Cargo.toml").write_text(re.findall(r"```toml\n(.*?)```", section, re.DOTALL)[0])
        (self.folder / "src").mkdir()
        (self.folder / "src/main.rs").touch()
        (self.folder / "plimsoll").symlink_to(ROOT)
        command = ["cargo", "metadata", "--offline", "--no-deps", "--format-version", "1"]
        (package,) = json.loads(subprocess.check_output(command, cwd=self.folder))["packages"]
        arguments = dict(re.findall(r"--build-arg (\w+)=(\w+)", section))
        self.assertEqual(arguments, {"PACKAGE": package["name"], "BINARY": package["targets"][0]["name"]})
        declared = re.findall(r"^ARG (\w+)", (ROOT / "packaging/Dockerfile").read_text(), re.MULTILINE)
        self.assertLessEqual(set(arguments), set(declared))
