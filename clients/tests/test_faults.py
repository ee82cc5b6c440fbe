"""Connections that are cut or stall at any byte, and nodes that freeze or die."""

import os
from contextlib import ExitStack, closing

import pytest
from calls import add, assert_unknown
from cluster import TIMEOUT, Cluster, eventually
from faults import Fault, Proxy

# A client that waits for a share of its deadline before it leaves a node fails with this one.
FOREVER = 100 * TIMEOUT
# The least distance between the bytes that faults hit. The long tier sets it to 1.
STEP_MIN = int(os.environ.get("FAULT_STEP", "13"))


def sweep(client, cluster, kind, call, directions=("request", "response"), step=1, **options):
    """Runs `call(name)` through a proxy with a fault at each byte. Returns results by name.

    The client knows a second node too, unless `once` makes the faulty connection its only one.
    `prepare` runs before each batch of calls.
    """
    once, prepare = options.pop("once", False), options.pop("prepare", lambda: None)
    step = max(step, STEP_MIN)
    prepare()
    with closing(Proxy(cluster.ports[0])) as proxy:
        client.values([proxy.url], call("measuring...."))
    # Timestamps vary in length, so a response's last bytes may not exist the next time.
    faults = [Fault(kind, way, n) for way in directions for n in range(0, proxy.passed[way], step)]
    required = {fault for fault in faults if fault.offset < proxy.passed[fault.direction] - 12}
    assert len(required) * step > 200
    results = {}
    # A fault does not fire if the machine is so slow that the other node wins before it.
    for repeat, width in enumerate((64, 16, 4, 1, 1, 1)):
        for begin in range(0, len(faults), width):
            prepare()
            batch = faults[begin : begin + width]
            names = [f"{repeat}-{fault.direction[:7]}-{fault.offset:03}" for fault in batch]
            with ExitStack() as stack:
                proxies = [Proxy(cluster.ports[0], fault, once) for fault in batch]
                for proxy in proxies:
                    stack.callback(proxy.close)
                others = [] if once else cluster.urls[1:2]
                jobs = [([p.url, *others], [call(name)]) for p, name in zip(proxies, names)]
                client.start(jobs, **{"deadline": FOREVER, **options})
                for fault, name, proxy, [result] in zip(batch, names, proxies, client.finish()):
                    if proxy.has_fired:
                        required.discard(fault)
                    if proxy.has_fired or not once:
                        results[name] = result
        faults = [fault for fault in faults if fault in required]
    assert not required
    return results


@pytest.mark.parametrize("kind", ["cut", "stall"])
def test_a_transaction_commits_once_whatever_byte_the_fault_hits(client, cluster, prefix, kind):
    results = sweep(client, cluster, kind, lambda name: add(prefix + name))
    assert results == {name: {"value": [1]} for name in results}
    assert {name: cluster.number(prefix + name) for name in results} == dict.fromkeys(results, 1)


def test_a_cut_with_no_other_node_is_unknown_and_resolve_tells_the_truth(client, cluster, prefix):
    results = sweep(
        client, cluster, "cut", lambda name: add(prefix + name), step=5, once=True, deadline=1
    )
    for result in results.values():
        assert_unknown(result)
    resolved = client.values(
        cluster.urls, *(("resolve", result["id"]) for result in results.values())
    )
    outcomes = [answer["outcome"] for answer in resolved]
    assert set(outcomes) == {"committed", "cancelled"}
    assert [cluster.number(prefix + name) for name in results] == [
        o == "committed" for o in outcomes
    ]


@pytest.mark.parametrize("kind", ["cut", "stall"])
def test_a_read_never_returns_part_of_a_value(client, cluster, prefix, kind):
    value = bytes(range(100))
    client.values(cluster.urls, ("put", prefix, value))
    results = sweep(client, cluster, kind, lambda _: ("get", prefix), ["response"], step=3)
    assert results == {name: {"value": value} for name in results}


# A stalled watch takes seconds to notice, so those are sampled to fit into one batch.
@pytest.mark.parametrize(("kind", "step"), [("cut", 1), ("stall", 11)])
def test_a_watch_has_each_change_once_whatever_byte_the_fault_hits(
    client, cluster, prefix, kind, step
):
    written = [(prefix + "a", "one\u2028two"), (prefix + "b", "😀")]
    starts = []

    # A cursor is kept for 30 s, and a sweep may take longer.
    def write():
        puts = [("put", *pair) for pair in [("start", ""), *written]]
        starts.append(client.values(cluster.urls, *puts)[0])

    def watch(_):
        return "watch", prefix, starts[-1], 2

    results = sweep(client, cluster, kind, watch, ["response"], step, prepare=write)
    for name, result in results.items():
        assert "value" in result, name
        assert [(change["key"], change["value"]) for change in result["value"]] == written, name


def test_a_stalled_connection_to_the_only_address_is_replaced(client, cluster, prefix):
    with closing(Proxy(cluster.ports[0], Fault("stall", "response", 0))) as proxy:
        assert client.values([proxy.url], add(prefix), deadline=FOREVER) == [[1]]


@pytest.mark.parametrize("fate", ["killed", "frozen"])
def test_calls_and_a_watch_go_on_without_their_node(client, tmp_path, fate):
    count = 100
    with Cluster(tmp_path, 3) as cluster, ExitStack() as stack:
        [start] = client.values(cluster.urls, ("put", "start", ""))
        jobs = [(cluster.urls, [add("n")] * count), (cluster.urls, [("watch", "n", start, count)])]
        client.start(jobs, deadline=FOREVER)
        eventually(lambda: cluster.number("n") >= 5, "the first commits")
        if fate == "killed":
            cluster.processes[0].kill()
        else:
            stack.enter_context(cluster.frozen(0))
        sums, [watched] = client.finish()
        assert sums == [{"value": [n + 1]} for n in range(count)]
        timestamps = [change["timestamp"] for change in watched["value"]]
        assert len(set(timestamps)) == len(timestamps) == count
