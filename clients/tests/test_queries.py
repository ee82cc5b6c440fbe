"""Tables, query functions and live queries, against the program `tests/schemas/orders.rs`."""

import json
import shutil
import subprocess
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

from cluster import eventually, run
from conftest import CLIENTS
from faults import Fault, Gateway, Proxy, Scripted


def order(customer, number, city="Oslo", cents=1):
    return {"customer": customer, "number": number, "city": city, "cents": cents}


def place(*orders):
    return "place", {"orders": orders}


def test_rows_are_read_by_prefix_range_and_index_over_several_pages(client, shop, prefix):
    ann, city = prefix + 'a&n "n"', prefix + "é"
    rows = [[[ann, n], order(ann, n, city if n % 9 else "Rome", 2**60 + n)] for n in range(1200)]
    table, index = {"table": "orders"}, {"table": "orders", "index": "orders.by-city"}
    _, whole, part, by_city, backward = client.values(
        shop.urls,
        ("call", *place(*(row for _, row in rows), order(ann + "a", 1))),
        ("scan", [ann], table),
        ("scan", [], {**table, "start": [ann, 2], "end": [ann, 11]}),
        ("scan", [city], index),
        ("scan", [city], {**index, "reverse": True}),
    )
    assert (whole, part) == (rows, rows[2:11])
    assert by_city == backward[::-1] == [row for row in rows if row[1]["city"] == city]
    [wrong] = client.results(shop.urls, ("scan", [ann, "two"], table))
    assert wrong["status"] == 400 and "does not begin a key" in wrong["message"]


def test_a_query_returns_its_output_or_its_typed_refusal(client, shop, prefix):
    who = {"customer": prefix}
    refused, also, _, total, unknown, bad = client.results(
        shop.urls,
        ("query", "total", who),
        ("live", "total", who, []),
        ("call", *place(order(prefix, 1, cents=2**60), order(prefix, 2))),
        ("query", "total", who),
        ("query", "place", who),
        ("live", "total", {"customer": 7}, []),
    )
    for result in refused, also:
        assert (result["error"], result["detail"]) == ("Aborted", {"NoOrders": who})
    assert (total, unknown["status"], bad["status"]) == ({"value": 2**60 + 1}, 404, 400)


def test_a_live_query_neither_repeats_nor_misses_a_result_when_it_is_cut(client, shop, prefix):
    client.values(shop.urls, ("call", *place(order(prefix, 0))))
    calls = [place(order(prefix, n)) for n in range(1, 30)]
    with closing(Proxy(shop.ports[0], Fault("cut", "response", 700))) as proxy:
        [totals] = client.values([proxy.url], ("live", "total", {"customer": prefix}, calls))
    assert proxy.has_fired and totals == list(range(1, 31))


def subscribe(label, customer):
    return "subscribe", label, "total", {"customer": customer}


def until(label, **fields):
    return "until", label, fields


def test_subscriptions_share_a_stream_outlast_aborts_and_end_alone(client, shop, prefix):
    names = [f"{prefix}{n}" for n in range(8)]
    calls = [subscribe(name, name) for name in names]
    calls += [subscribe("wrong", 7), until("wrong", status=400, connected=False)]
    calls += [until(name, error="Aborted", connected=True) for name in names]
    calls += [("call", *place(*(order(name, 1) for name in names)))]
    calls += [until(name, output=1) for name in names]
    # After the list has changed, the next update is a new result.
    calls += [("stop", names[0]), subscribe("late", names[0]), until("late", output=1)]
    calls += [("put", prefix, "changed"), until(names[1], output=2)]
    with closing(Gateway(shop.ports[0])) as gateway:
        client.start([([gateway.url], calls)])
        eventually(lambda: shop.request(0, "GET", "/v1/kv/" + prefix)[0] == 200, "a new list")
        eventually(lambda: gateway.subscriptions() == [8], "streams")
        shop.request(0, "POST", "/v1/call/place", json.dumps(place(order(names[1], 2))[1]).encode())
        [results] = client.finish()
        assert not [result for result in results if "error" in result]
        assert [update["output"] for update in results[-1]["value"]] == [2]
        eventually(lambda: not gateway.streams, "the end of the streams")


def test_a_subscription_outlasts_an_outage(client, shop, prefix):
    calls = [("call", *place(order(prefix, 1))), subscribe("a", prefix), until("a", output=1)]
    calls += [("put", prefix, "subscribed"), until("a", connected=False), until("a", output=2)]
    with closing(Gateway(shop.ports[0])) as gateway:
        client.start([([gateway.url], calls)])
        eventually(lambda: shop.request(0, "GET", "/v1/kv/" + prefix)[0] == 200, "a result")
        gateway.is_up = False
        eventually(lambda: gateway.dropped > 3 and not gateway.streams, "attempts to reconnect")
        shop.request(0, "POST", "/v1/call/place", json.dumps(place(order(prefix, 2))[1]).encode())
        gateway.is_up = True
        [[*_, lost, back]] = client.finish()
    assert lost["value"] == [{"output": 1, "error": "Failed", "connected": False, "status": None}]
    assert back["value"][-1] == {"output": 2, "error": None, "connected": True, "status": None}


def test_only_the_first_connection_of_a_stream_has_a_deadline(client):
    def event(n):
        return 200, f'id: {n}\ndata: {{"subscription": 0, "output": {n}, "changes": [{{}}]}}\n\n'

    # No deadline has time for so many attempts. Only a loaded machine needs the longer ones.
    for deadline, outage in (0.2, 6), (2, 9), (10, 18):
        with ExitStack() as stack:
            script = [event(1), *[(502, "")] * outage, event(2)]
            nodes = [stack.enter_context(Scripted(*script)) for _ in range(2)]
            calls = [("watch", "", None, 2), ("live", "total", {}, [[]])]
            client.start(
                [([node.url], [call]) for node, call in zip(nodes, calls)], deadline=deadline
            )
            [watched], [outputs] = client.finish()
        if "value" in watched and "value" in outputs:
            break
    assert [change["cursor"] for change in watched["value"]] == ["1", "2"]
    assert outputs["value"] == [1, 2]


def test_a_subscription_outlasts_a_gateway_without_a_route_and_ends_at_a_nodes_404(client):
    live = "live", "total", {}, []
    event = 'id: 1\ndata: {"subscription": 0, "output": 1}\n\n'
    with Scripted((404, "no such route"), (405, ""), (200, event)) as gateway:
        assert client.values([gateway.url], live) == [[1]]
        assert all(b"subscriptions" in body for _, body in gateway.requests)
    # A slow attempt is hedged, and the answer to the hedge must not be the success.
    with Scripted(*[(404, {"reason": "no such route"})] * 4, (200, event)) as node:
        [result] = client.results([node.url], live)
    assert (result["status"], result["message"]) == (404, "no such route")


def test_a_subscription_that_a_node_refuses_for_now_moves_to_the_next(client, shop, prefix):
    client.values(shop.urls, ("call", *place(order(prefix, 1))))
    full = 'id: 1\ndata: {"subscription": 0, "status": 503, "reason": "no memory"}\n\n'
    live = "live", "total", {"customer": prefix}, []
    with Scripted((200, full)) as node:
        assert client.values([node.url, shop.urls[0]], live) == [[1]]
        # An iterator that gets no first result says why.
        for deadline in 0.2, 3, 30:
            [result] = client.results([node.url], live, deadline=deadline)
            if result["status"]:
                break
    assert (result["status"], result["message"]) == (503, "no memory")


def test_javascript_iterators_end_at_once(install, shop, prefix):
    script = shutil.copy(CLIENTS / "tests/closing.mjs", install("javascript", "checkout"))
    run("node", script, shop.urls[0], prefix)


def test_javascript_sends_no_argument_that_json_would_lose(install: Callable[..., Path]) -> None:
    run("node", shutil.copy(CLIENTS / "tests/formless.mjs", install("javascript", "checkout")))


def test_python_listeners_may_call_the_client_and_closing_it_ends_iterators(install, shop, prefix):
    program = f"""
import queue
from concurrent.futures import ThreadPoolExecutor
from plimsoll import Plimsoll

db, read = Plimsoll(*{shop.urls}, deadline=90), queue.Queue()
show = "show", {{"key": "{prefix}", "viewer": 1}}
db.subscribe(*show, lambda update: 1 / 0)
db.subscribe(*show, lambda update: read.put(db.get("{prefix}")))
assert read.get(timeout=90) is None
db.put("{prefix}", "news")
while read.get(timeout=90) != b"news":
    pass
outputs = db.live(*show)
assert next(outputs) == [1, "news"]
with ThreadPoolExecutor() as pool:
    waiting = pool.submit(next, outputs)
    db.close()
    assert str(waiting.exception(90)) == "the client is closed"
"""
    run(install("python", "checkout") / "bin/python", "-I", "-c", program)


def test_the_command_line_runs_a_query(shop, prefix):
    query = shop.command("query", "total", json.dumps({"customer": prefix}))
    refused = subprocess.run(query, capture_output=True, text=True, check=False)
    assert refused.returncode != 0 and "has no orders" in refused.stdout + refused.stderr
    run(*shop.command("call", "place", json.dumps({"orders": [order(prefix, 1, cents=7)]})))
    assert json.loads(run(*query, "--json"))["output"] == 7
