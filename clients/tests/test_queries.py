"""Tables, query functions and live queries, against the program `tests/schemas/orders.rs`."""

import json
import os
import subprocess
from contextlib import closing

import pytest
from cluster import Cluster, eventually, run
from faults import Fault, Proxy


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    binary = os.environ["PLIMSOLL"] + "-orders"
    with Cluster(tmp_path_factory.mktemp("shop"), 3, binary=binary) as shop:
        index = "/v1/scan?table=orders&index=orders.by-city"
        eventually(lambda: shop.request(0, "GET", index)[0] == 200, "the index is ready")
        yield shop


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


def test_the_command_line_runs_a_query(shop, prefix):
    query = shop.command("query", "total", json.dumps({"customer": prefix}))
    refused = subprocess.run(query, capture_output=True, text=True, check=False)
    assert refused.returncode != 0 and "has no orders" in refused.stdout + refused.stderr
    run(*shop.command("call", "place", json.dumps({"orders": [order(prefix, 1, cents=7)]})))
    assert json.loads(run(*query, "--json"))["output"] == 7
