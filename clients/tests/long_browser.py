"""A page with 50 live queries, in Chromium behind nginx: `.ci/long live_page`.

Its name keeps it out of the gate, since it spends a minute offline.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cluster import TIMEOUT, Cluster, eventually, free_ports, run
from conftest import CLIENTS
from playwright.sync_api import Page, expect, sync_playwright

COUNT, OFFLINE_SECONDS = 50, 60
TOKEN = "0123456789abcdef0123456789abcdef"

PAGE = f"""<!doctype html><body><script type="module">
import {{ Plimsoll }} from "./plimsoll.js";
const db = new Plimsoll([location.origin], {{ token: "{TOKEN}", deadlineMs: {TIMEOUT * 1000 / 3} }});
const customers = Array.from({{ length: {COUNT} }}, (_, n) => "customer " + n);
for (const customer of customers) {{
  const view = document.body.appendChild(document.createElement("p"));
  db.subscribe("total", {{ customer }}, ({{ output, isConnected }}) => {{
    view.textContent = `${{output ?? 0}} ${{isConnected ? "current" : "offline"}}`;
  }});
}}
window.order = (number) => Promise.all(customers.map((customer) =>
  db.call("place", {{ orders: [{{ customer, number, city: "Oslo", cents: 1 }}] }})));
</script>"""


@contextmanager
def nginx(directory: Path, port: int, cluster: Cluster) -> Iterator[None]:
    """Apart from its paths and ports, it has the default settings."""
    kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
    (directory / "nginx.conf").write_text(f"""
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
  access_log access.log; {" ".join(f"{kind}_temp_path {kind};" for kind in kinds)}
  types {{ text/html html; text/javascript js; }}
  upstream nodes {{ {" ".join(f"server 127.0.0.1:{node};" for node in cluster.ports)} }}
  server {{ listen 127.0.0.1:{port}; root site; location /v1/ {{ proxy_pass http://nodes; }} }}
}}""")
    command = [
        os.environ["NGINX_PROGRAM"],
        "-p",
        str(directory),
        "-c",
        "nginx.conf",
        "-e",
        "nginx.log",
    ]
    (directory / "nginx.pid").unlink(missing_ok=True)
    with subprocess.Popen(command) as process:
        try:
            eventually((directory / "nginx.pid").exists, "nginx listens")
            yield
        finally:
            process.kill()


def all_show(page: Page, text: str) -> None:
    expect(page.locator("p")).to_have_text([text] * COUNT, timeout=TIMEOUT * 1000)


def order(page: Page, number: int) -> None:
    page.evaluate(f"order({number})")
    all_show(page, f"{number} current")


def active_build(cluster: Cluster) -> list[bytes]:
    return re.findall(rb'active="(\w+)"', cluster.request(0, "GET", "/metrics")[1])


def streams(cluster: Cluster) -> list[int]:
    """How many streams each node has open."""
    lines = [cluster.request(node, "GET", "/metrics")[1].splitlines() for node in range(3)]
    name = b"plimsoll_http_streams "
    return [sum(int(it[len(name) :]) for it in each if it.startswith(name)) for each in lines]


def test_a_page_is_current_after_a_killed_node_a_deploy_and_a_minute_offline(
    tmp_path: Path,
) -> None:
    (tmp_path / "site").mkdir()
    (tmp_path / "site/index.html").write_text(PAGE)
    shutil.copy(CLIENTS / "javascript/plimsoll.js", tmp_path / "site")
    binary, [port] = os.environ["PLIMSOLL"] + "-orders", free_ports(1)
    errors: list[object] = []
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path, 3, secure=True, binary=binary))
        (tmp_path / "tokens").write_text(f"writer {TOKEN} page functions=total functions=place\n")
        for process in cluster.processes:
            process.send_signal(signal.SIGHUP)
        for log in tmp_path.glob("node-*.log"):
            eventually(lambda log=log: "reloaded the HTTP tokens" in log.read_text(), "the token")
        online = stack.enter_context(ExitStack())
        online.enter_context(nginx(tmp_path, port, cluster))
        chromium = stack.enter_context(sync_playwright()).chromium
        program = os.environ.get("CHROMIUM") or shutil.which("chromium")
        page = chromium.launch(executable_path=program, args=["--disable-quic"]).new_page()
        page.on("pageerror", lambda error: errors.append(error))
        page.goto(f"http://127.0.0.1:{port}/")
        all_show(page, "0 current")
        order(page, 1)

        eventually(lambda: sum(streams(cluster)) == 1, "one stream")
        serving = streams(cluster).index(1)
        cluster.processes[serving].kill()
        order(page, 2)
        cluster.restart(serving)
        cluster.wait_until_ready()

        first = active_build(cluster)
        for node in range(3):
            cluster.restart(node, PLIMSOLL_BUILD_NAME="second")
            cluster.wait_until_ready()
        eventually(lambda: active_build(cluster) not in (first, []), "the switch")
        order(page, 3)

        page.context.set_offline(True)
        online.close()
        all_show(page, "3 offline")
        row = {"number": 4, "city": "Oslo", "cents": 1}
        orders = [{"customer": f"customer {n}", **row} for n in range(COUNT)]
        run(*cluster.command("call", "place", json.dumps({"orders": orders})))
        page.wait_for_timeout(OFFLINE_SECONDS * 1000)
        online.enter_context(nginx(tmp_path, port, cluster))
        page.context.set_offline(False)
        began = time.monotonic()
        all_show(page, "4 current")
        print(f"current {time.monotonic() - began:.1f} s after the network came back")
        order(page, 5)
    assert errors == []
