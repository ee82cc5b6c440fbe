"""Many subscriptions that come and go, against the program `tests/schemas/orders.rs`."""

from __future__ import annotations

import random
import shutil
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
from cluster import Cluster, eventually, run
from conftest import CLIENTS, Client
from faults import Gateway

RESULT_BYTES = 2000

Call = tuple[Any, ...]


class Script:
    """The calls of one client behind a gateway, which pause wherever the test has work to do."""

    def __init__(self, shop: Cluster, gateway: Gateway, prefix: str) -> None:
        self.gateway, self.key = gateway, prefix + "shown"
        self.calls: list[Call] = []
        self._shop, self._prefix, self._pauses = shop, prefix, 0
        self.write("x" * RESULT_BYTES)

    def write(self, value: str) -> None:
        """Changes the result of every viewer."""
        assert self._shop.request(0, "PUT", "/v1/kv/" + self.key, value.encode())[0] == 200

    def add(self, viewers: Iterable[int]) -> None:
        """Subscribes for all of them at once, and waits for their results."""
        labels = {f"{self._prefix}{viewer}": viewer for viewer in viewers}
        for label, viewer in labels.items():
            self.calls.append(("subscribe", label, "show", {"key": self.key, "viewer": viewer}))
        self.calls += [("until", label, {"connected": True}) for label in labels]

    def add_singly(self, viewers: Iterable[int]) -> None:
        for viewer in viewers:
            self.add([viewer])

    def remove(self, viewers: Iterable[int]) -> None:
        self.calls += [("stop", f"{self._prefix}{viewer}") for viewer in viewers]

    def pause(self) -> int:
        """The client waits here until the test has left `paused`."""
        self._pauses += 1
        self.calls.append(("meet", self._shop.urls[0], f"{self._prefix}pause/{self._pauses}"))
        return self._pauses

    @contextmanager
    def paused(self, pause: int) -> Iterator[None]:
        path = f"/v1/kv/{self._prefix}pause/{pause}"
        eventually(lambda: self._shop.request(0, "GET", path)[0] == 200, f"pause {pause}")
        yield
        assert self._shop.request(0, "DELETE", path)[0] == 200

    def start(self, client: Client) -> None:
        client.start([([self.gateway.url], self.calls)])

    def finish(self, client: Client) -> list[Any]:
        [results] = client.finish()
        assert not [result for result in results if "error" in result]
        eventually(lambda: not self.gateway.streams, "the end of the streams")
        return [result["value"] for result in results]


@pytest.fixture
def script(shop: Cluster, prefix: str) -> Iterator[Script]:
    with closing(Gateway(shop.ports[0])) as gateway:
        yield Script(shop, gateway, prefix)


def test_a_change_among_1000_subscriptions_moves_at_most_ten_times_its_result(
    client: Client, script: Script
) -> None:
    # Only single arrivals make the same streams however fast the machine is. The pauses keep each
    # wait of the test short.
    pauses = []
    for first in range(0, 1000, 100):
        script.add_singly(range(first, first + 100))
        pauses.append(script.pause())
    script.add_singly(range(1000, 1100))
    phases = {"additions": script.pause()}
    leavers = random.Random(1).sample(range(1100), 150)
    script.remove(leavers[:100])
    phases["removals"] = script.pause()
    for viewer, leaver in enumerate(leavers[100:], 1100):
        script.remove([leaver])
        script.add([viewer])
    phases["both"] = script.pause()

    gateway, before, factors = script.gateway, 0, {}
    script.start(client)
    for pause in pauses:
        with script.paused(pause):
            before = sum(gateway.moved.copy().values())
    for phase, pause in phases.items():
        with script.paused(pause):
            eventually(lambda: sum(gateway.subscriptions()) >= 1000, "all are served")
            eventually(lambda: len(gateway.streams) <= 5, "at most five streams")
            moved = sum(gateway.moved.copy().values())
            factors[phase], before = (moved - before) / 100 / RESULT_BYTES, moved
    script.finish(client)
    print(client.name, factors)
    assert max(factors.values()) <= 10, factors


def test_results_keep_their_order_while_subscriptions_move_and_after_an_outage(
    client: Client, script: Script, prefix: str
) -> None:
    script.write("")
    script.add(range(400))
    # Each round changes the result of all these, and adds one, which merges some of their streams.
    labels = [f"{prefix}total/{n}" for n in range(40)]
    for n, label in enumerate(labels, 1):
        order = {"customer": prefix, "number": n, "city": "Oslo", "cents": 1}
        script.calls.append(("call", "place", {"orders": [order]}))
        script.calls.append(("subscribe", label, "total", {"customer": prefix}))
        script.calls.append(("until", label, {"output": n}))
    outage = script.pause()
    script.calls.append(("call", "place", {"orders": [{**order, "number": 0}]}))
    script.calls += [("until", label, {"output": 41}) for label in labels]

    script.start(client)
    with script.paused(outage):
        script.gateway.is_up = False
        eventually(lambda: not script.gateway.streams, "the outage")
        script.gateway.is_up = True
    for first, updates in enumerate(script.finish(client)[-40:], 1):
        last = {"output": first, "connected": True}
        for update in updates:
            is_repeat = update["output"] == last["output"]
            assert update["output"] >= last["output"]
            assert not (is_repeat and update["connected"] and last["connected"])
            last = update


def test_stopped_subscriptions_leave_the_node_and_a_few_share_one_stream(
    client: Client, script: Script
) -> None:
    script.write("")
    script.add(range(400))
    script.add_singly(range(400, 410))
    script.remove(range(200))
    half = script.pause()
    script.remove(range(200, 390))
    few = script.pause()
    script.start(client)
    with script.paused(half):
        eventually(lambda: 210 <= sum(script.gateway.subscriptions()) <= 315, "shorter lists")
    with script.paused(few):
        eventually(lambda: script.gateway.subscriptions() == [20], "one stream")
    script.finish(client)


def test_a_stopped_subscription_whose_result_keeps_changing_leaves_the_node(
    client: Client, script: Script, shop: Cluster, prefix: str
) -> None:
    script.write("")
    script.calls.append(("subscribe", "busy", "show", {"key": prefix + "busy", "viewer": 0}))
    script.add(range(200))
    script.calls += [("until", "busy", {"connected": True}), ("stop", "busy")]
    stopped = script.pause()

    def has_left() -> bool:
        shop.request(0, "PUT", f"/v1/kv/{prefix}busy", random.randbytes(2000).hex().encode())
        return sum(script.gateway.subscriptions()) == 200

    script.start(client)
    with script.paused(stopped):
        eventually(has_left, "a list without it")
    script.finish(client)


def test_newcomers_join_the_open_stream_if_the_node_refuses_another(
    client: Client, script: Script
) -> None:
    script.write("")
    script.gateway.streams_max = 1
    script.add(range(300))
    script.add_singly(range(300, 303))
    served = script.pause()
    script.start(client)
    with script.paused(served):
        eventually(lambda: script.gateway.subscriptions() == [303], "one stream")
    script.finish(client)


@pytest.mark.parametrize("case", ["browser", "token", "full", "blocked"])
def test_the_javascript_client_against_a_mock(
    install: Callable[[str, str], Path], case: str
) -> None:
    run("node", shutil.copy(CLIENTS / "tests/churn.mjs", install("javascript", "checkout")), case)


def test_stopped_python_subscriptions_make_way_at_the_limit_of_a_node(
    install: Callable[[str, str], Path],
) -> None:
    run(install("python", "checkout") / "bin/python", "-I", CLIENTS / "tests/full_node.py")


@pytest.mark.parametrize(
    "case",
    ["stopped", "hedged", "ended", "cancelled", "unused", "closed", "interrupted"]
    + ["large", "handshake"],
)
def test_a_python_request_that_is_given_up_at_any_moment_ends_its_connection(
    install: Callable[[str, str], Path], case: str
) -> None:
    run(install("python", "checkout") / "bin/python", "-I", CLIENTS / "tests/abandoned.py", case)
