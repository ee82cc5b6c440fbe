"""The shop's payment provider is down for longer than the attempts last, while workers and nodes
are restarted and a deploy is rolled back. `.ci/long outage_drill` runs it.
"""

import json
import os
import re
import shutil
import signal
import socketserver
import subprocess
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from cluster import TIMEOUT, free_ports, run
from playwright.sync_api import Page, expect, sync_playwright
from prometheus import Prometheus

ACTION, ATTEMPTS = "shop.charge", 20
NODES, WORKERS = (1, 2, 3), ("web-1", "web-2")
expect.set_options(timeout=1000 * TIMEOUT)


def until(condition: Callable[[], object], what: str) -> None:
    end = time.monotonic() + 4 * TIMEOUT
    while not condition():
        assert time.monotonic() < end, f"timed out: {what}"
        time.sleep(0.2)


class Provider(socketserver.ThreadingTCPServer):
    """Charges once for each key. While it is down it never answers, but still charges the even
    seats, so that only the key can keep those from being charged twice."""

    daemon_threads, request_queue_size = True, 128

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Payment)
        self.lock = threading.Lock()
        self.is_up, self.delay = True, 0.0
        self.calls: Counter[str] = Counter()
        self.charges: dict[str, str] = {}

    def charge(self, key: str, customer: str) -> str | None:
        with self.lock:
            self.calls[customer] += 1
            if self.is_up or int(customer.removeprefix("customer-")) % 2 == 0:
                self.charges.setdefault(key, customer)
            receipt = f"R-{key}" if self.is_up else None
        time.sleep(self.delay)
        return receipt


class Payment(socketserver.StreamRequestHandler):
    server: Provider

    def handle(self) -> None:
        # A worker may be killed at any point of its call.
        with suppress(OSError, ValueError):
            key, _cents, customer = self.rfile.readline().decode().split()
            if receipt := self.server.charge(key, customer):
                self.wfile.write(f"{receipt}\n".encode())


class Shop:
    """The tutorial's three nodes, and two web servers with a worker each."""

    def __init__(self, directory: Path, provider: Provider) -> None:
        self.directory, self.programs = directory, Path(os.environ["PROGRAMS"])
        self.addresses = {n: f"127.0.0.1:{port}" for n, port in zip(NODES, free_ports(3))}
        self.urls = [f"http://{address}" for address in self.addresses.values()]
        self.processes: dict[int | str, subprocess.Popen[bytes]] = {}
        self.customers: dict[int, str] = {}
        self.environment = os.environ | {
            "PLIMSOLL_CREDENTIALS": "credentials/admin",
            "PLIMSOLL_NODES": ",".join(f"{n}=127.0.0.1:{7410 + n}" for n in NODES),
            "TICKETS_PROVIDER": f"127.0.0.1:{provider.server_address[1]}",
        }
        tool = self.programs / "plimsoll"
        run(tool, "certs", "all", "--nodes=3", "--out=credentials", cwd=directory)
        run(tool, "init", "--nodes=3", "--out=data", cwd=directory)

    def start(self, name: int | str, release: str = "tickets") -> None:
        if isinstance(name, int):
            arguments = ["node", str(name), f"--status={self.addresses[name]}"]
        else:
            arguments = ["web", "--listen=127.0.0.1:0"]
        with (self.directory / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen(
                [self.programs / release, *arguments],
                cwd=self.directory,
                env=self.environment,
                stdout=log,
                stderr=log,
            )

    def stop(self, name: int | str, how: signal.Signals = signal.SIGTERM) -> None:
        process = self.processes.pop(name)
        assert process.poll() is None, f"{name} has ended by itself"
        process.send_signal(how)
        assert process.wait(TIMEOUT) == (0 if how == signal.SIGTERM else -how)

    def deploy(self, release: str) -> None:
        for name in *NODES, *WORKERS:
            self.stop(name)
            self.start(name, release)
            self.wait_until_healthy()

    def tried(self, program: str, *arguments: object) -> subprocess.CompletedProcess[str]:
        command = [str(self.programs / program), *map(str, arguments)]
        options: dict[str, Any] = {"cwd": self.directory, "env": self.environment, "text": True}
        return subprocess.run(command, capture_output=True, check=False, **options)

    def output(self, program: str, *arguments: object) -> str:
        done = self.tried(program, *arguments)
        assert done.returncode == 0, f"{arguments}\n{done.stdout}{done.stderr}"
        return done.stdout

    def wait_until_healthy(self) -> None:
        until(lambda: self.tried("plimsoll", "status").returncode == 0, "a healthy cluster")

    def sell(self, count: int) -> None:
        for _ in range(count):
            seat = len(self.customers) + 1
            self.customers[seat] = f"customer-{seat}"
            self.output("tickets", "buy", seat, self.customers[seat])

    def actions(self) -> list[dict[str, Any]]:
        return json.loads(self.output("plimsoll", "jobs", "--json")).get("actions", [])

    def hurry(self) -> list[dict[str, Any]]:
        """Stands for the hours of backoff. A retry by name would also revive those that have
        failed for good."""
        actions = self.actions()
        pauses = [one for one in actions if one["state"] == "retrying"]
        if ids := [one["id"] for one in pauses if one["due_ms"] > 1000 * (time.time() + 1)]:
            self.tried("plimsoll", "jobs", "retry", *ids)
        return actions

    def receipts(self) -> dict[str, str | None]:
        lines = self.output("plimsoll", "scan", "--table=shop.tickets").splitlines()
        tickets = [json.loads(line)["value"] for line in lines]
        return {ticket["customer"]: ticket["receipt"] for ticket in tickets}

    def metric(self, series: str) -> float:
        """A scrape leaves out what the node cannot read in time, so this may take several."""
        found: list[str] = []

        def scrape() -> list[str]:
            with urllib.request.urlopen(self.urls[0] + "/metrics", timeout=TIMEOUT) as response:
                text = response.read().decode()
            found.extend(re.findall(rf"^plimsoll_{re.escape(series)} (\S+)$", text, re.MULTILINE))
            return found

        until(scrape, series)
        return float(found[0])

    def lost_attempts(self) -> float:
        return self.metric(f'action_attempts_total{{action="{ACTION}",outcome="lost"}}')


@pytest.fixture
def provider() -> Iterator[Provider]:
    with Provider() as provider:
        threading.Thread(target=provider.serve_forever, daemon=True).start()
        yield provider
        provider.shutdown()


@pytest.fixture
def shop(tmp_path: Path, provider: Provider) -> Iterator[Shop]:
    shop = Shop(tmp_path, provider)
    try:
        for node in NODES:
            shop.start(node)
        shop.wait_until_healthy()
        for worker in WORKERS:
            shop.start(worker)
        yield shop
    finally:
        for process in shop.processes.values():
            process.kill()
            process.wait()


@pytest.fixture
def page() -> Iterator[Page]:
    program = os.environ.get("CHROMIUM") or shutil.which("chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=["--disable-quic"])
        yield browser.new_page(viewport={"width": 1200, "height": 900})


def restart_workers_within_attempts(shop: Shop, provider: Provider, how: signal.Signals) -> None:
    provider.delay, calls = 3.0, provider.calls.total()
    shop.hurry()
    until(lambda: provider.calls.total() > calls, "an attempt")
    for worker in WORKERS:
        shop.processes[worker].send_signal(how)
    provider.delay = 0.0
    for worker in WORKERS:
        assert shop.processes[worker].wait(TIMEOUT) == (0 if how == signal.SIGTERM else -how)
    running = [one for one in shop.actions() if one["state"] == "running"]
    assert bool(running) == (how == signal.SIGKILL), running
    for worker in WORKERS:
        shop.start(worker)


def test_one_retry_after_an_outage_charges_each_order_once(
    shop: Shop, provider: Provider, page: Page
) -> None:
    shop.sell(4)
    until(lambda: all(shop.receipts().values()), "the first payments")
    provider.is_up = False
    shop.sell(20)
    restart_workers_within_attempts(shop, provider, signal.SIGTERM)
    assert shop.lost_attempts() == 0
    restart_workers_within_attempts(shop, provider, signal.SIGKILL)
    shop.hurry()
    shop.stop(1, signal.SIGKILL)
    shop.sell(4)
    shop.start(1)
    shop.wait_until_healthy()
    shop.hurry()
    shop.deploy("tickets-2")
    shop.sell(4)
    unpaid = len(shop.customers) - 4

    # Some run out of attempts under the new release, and its latest orders after the rollback.
    until(lambda: any(one["state"] == "failed" for one in shop.hurry()), "the first failure")
    shop.deploy("tickets")
    until(lambda: [one["state"] for one in shop.hurry()] == unpaid * ["failed"], "all failures")
    assert {one["attempts"] for one in shop.actions()} == {ATTEMPTS}
    assert max(provider.calls.values()) <= ATTEMPTS and shop.lost_attempts() > 0

    prometheus = Prometheus(shop.directory, shop.urls)
    prometheus.fires("JobsStuck")
    assert shop.metric("jobs_failed") == unpaid
    assert shop.metric(f'action_failed{{action="{ACTION}"}}') == unpaid
    page.goto(shop.urls[0])
    expect(page.locator("#problems")).to_contain_text(f"Actions {ACTION} have failed ({unpaid})")
    if directory := os.environ.get("SCREENSHOTS"):
        page.screenshot(path=f"{directory}/outage.png", full_page=True)

    provider.is_up = True
    assert list(shop.receipts().values()).count(None) == unpaid
    assert shop.output("plimsoll", "jobs", "retry", "--name", ACTION) == f"{unpaid} retried\n"
    until(lambda: not shop.actions(), "all payments")
    assert sorted(provider.charges.values()) == sorted(shop.customers.values())
    assert shop.receipts() == {customer: f"R-{key}" for key, customer in provider.charges.items()}
    assert shop.output("plimsoll", "jobs", "--failed") == ""
    expect(page.locator("#problems")).not_to_contain_text(ACTION)
    prometheus.stays_silent()
    print(f"{unpaid} orders, {provider.calls.total()} calls, {shop.lost_attempts():.0f} lost")
