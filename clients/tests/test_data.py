"""Every method against healthy nodes."""

import random

from calls import add, new_id, raw
from cluster import READER, WRITER, Cluster, run
from faults import Scripted

TEXTS = [
    *(
        "ann/../bob",
        "bob",
        ".",
        "..",
        "./a",
        "a//b",
        "a/",
        "a\\b",
        "%2e%2e",
        "%",
        "a?b#c",
        "a+b &c",
    ),
    *("\0", "\r\n\n", "one\u2028two\u2029\x85", "\ufeffbom", "é", "e\u0301", "😀", '{"hex":"00"}'),
    "[12345678901234567890]",
]
BYTES = [bytes(range(256)), b"\xff", b"\xc3", b"\xed\xa0\x80", b"\xff" * 4000]


def test_the_methods_return_what_they_promise(client, cluster, prefix):
    a, b = prefix + "a", prefix + "b"
    steps = [{"get": {"key": a}}, {"put": {"key": b, "value": "2"}}, {"delete": {"key": b}}]
    timestamp, *values = client.values(
        cluster.urls,
        ("put", a, "hello"),
        ("get", a),
        ("get", a, "snapshot"),
        ("get", b),
        ("operations", steps),
        ("call", "plimsoll.get", {"keys": [a, b]}),
        ("call", "plimsoll.get@1", {"keys": [a.encode()]}),
        ("scan", prefix),
        ("delete", a),
        ("delete", a),
    )
    assert values[:4] == [b"hello", b"hello", None, ["hello", True, True]]
    assert values[4:] == [["hello", None], ["hello"], [[a, "hello"]], True, False]
    assert client.values(cluster.urls, ("get", b, "after:" + timestamp)) == [None]


def test_keys_and_values_of_any_bytes_survive_every_method(client, cluster, prefix):
    pairs = [(prefix + text, text) for text in TEXTS] + [(prefix + "empty", "")]
    pairs += [(prefix.encode() + data, data) for data in BYTES]
    written = [(raw(key), raw(value)) for key, value in pairs]
    start, *_ = client.values(
        cluster.urls, ("put", "start", ""), *(("put", *pair) for pair in pairs)
    )
    changes, entries, got, *values = client.values(
        cluster.urls,
        ("watch", prefix, start, len(pairs)),
        ("scan", prefix),
        ("operations", [{"get": {"key": key}} for key, _ in pairs]),
        *(("get", key) for key, _ in pairs),
    )
    assert [(raw(change["key"]), raw(change["value"])) for change in changes] == written
    assert [(raw(key), raw(value)) for key, value in entries] == sorted(written)
    assert [raw(value) for value in got] == values == [value for _, value in written]

    # What a result holds is accepted as an argument.
    expected = [{"expect": {"key": key, "value": value}} for key, value in entries]
    binary, _, *removed, left = client.values(
        cluster.urls,
        ("scan", prefix.encode() + b"\xff"),
        ("operations", expected),
        *(("delete", change["key"]) for change in changes),
        ("scan", prefix),
    )
    assert (len(binary), removed, left) == (2, [True] * len(pairs), [])


def test_keys_that_have_no_path_survive(client, cluster):
    for key in ("", ".", "..", "/"):
        calls = [
            ("put", key, b"\xff"),
            ("get", key),
            ("delete", key),
            ("get", key),
            ("delete", key),
        ]
        assert client.values(cluster.urls, *calls)[1:] == [b"\xff", True, None, False]


def test_text_that_has_no_utf8_is_not_taken_for_another_key(client, cluster, prefix):
    put, scan = client.results(cluster.urls, ("put", prefix + "\ud800", "1"), ("scan", prefix))
    assert "surrogate" in put["message"] and scan == {"value": []}


def test_the_largest_value_survives_and_a_larger_one_is_refused(client, cluster, prefix):
    value = random.Random(1).randbytes(1 << 20)
    assert client.values(cluster.urls, ("put", prefix, value), ("get", prefix))[1] == value
    [result] = client.results(cluster.urls, ("put", prefix, value * 2))
    # Unknown only if the machine is so slow that a second attempt was still under way.
    assert result["error"] in ("Failed", "Unknown") and result["status"] in (400, 413)


def test_64_bit_numbers_are_exact(client, cluster, prefix):
    numbers = [0, -1, 2**53 - 1, 2**53, 2**53 + 1, -(2**53) - 1, 2**63 - 1, -(2**63)]
    sums = client.values(cluster.urls, *(add(f"{prefix}{n}", n) for n in numbers))
    assert sums == [[n] for n in numbers]
    assert [cluster.number(f"{prefix}{n}") for n in numbers] == numbers


def test_a_thunks_numbers_are_exact(client):
    numbers = {"u64": 2**64 - 1, "float": 0.1, "large": 1e300, "text": " 18446744073709551615"}
    with Scripted((200, {"timestamp": "1", "output": numbers})) as node:
        assert client.values([node.url], ("call", "echo", [2**64 - 1])) == [numbers]
        assert node.requests[0][1] == b"[18446744073709551615]"


def test_a_scan_has_every_page(client, cluster, prefix):
    entries = [[f"{prefix}{n:04}", f"v{n}"] for n in range(2005)]
    puts = [{"put": {"key": key, "value": value}} for key, value in entries]
    writes = [("operations", puts[n : n + 500]) for n in range(0, len(puts), 500)]
    assert client.values(cluster.urls, *writes, ("scan", prefix))[-1] == entries


def test_a_watch_resumes_at_its_cursor_and_reports_deletions(client, cluster, prefix):
    start, _ = client.values(cluster.urls, ("put", "start", ""), ("put", prefix, "1"))
    [[first]] = client.values(cluster.urls, ("watch", prefix, start, 1))
    _, [second] = client.values(
        cluster.urls, ("delete", prefix), ("watch", prefix, first["cursor"], 1)
    )
    assert (first["value"], second["key"], second["value"]) == ("1", prefix, None)


def test_a_watch_begins_where_it_was_made(client, cluster, prefix):
    _, changes = client.values(cluster.urls, ("put", prefix, "early"), ("late", prefix))
    assert [change["value"] for change in changes] == ["late"]


def test_a_missing_value_overwrites_nothing(client, cluster, prefix):
    calls = ("put", prefix, "kept"), ("put", prefix, None), ("get", prefix)
    _, refused, kept = client.results(cluster.urls, *calls)
    assert (refused["error"], kept) == ("TypeError", {"value": b"kept"})


def test_a_watch_cannot_resume_on_a_restored_cluster(client, tmp_path_factory):
    archive = tmp_path_factory.mktemp("archive")
    with Cluster(tmp_path_factory.mktemp("old"), 1) as old:
        client.values(old.urls, ("put", "kept", ""))
        run(*old.command("backup", archive))
        [cursor] = client.values(old.urls, ("put", "lost", ""))
    with Cluster(tmp_path_factory.mktemp("new"), 1) as new:
        run(*new.command("restore", archive))
        [result] = client.results(new.urls, ("watch", "", cursor, 1))
    assert (result.get("error"), result.get("status")) == ("Failed", 410)


def test_status_and_resolve_report_each_outcome(client, cluster, prefix):
    committed, aborted, unsent = new_id(), new_id(), new_id()
    refusal = "operations", [{"expect": {"key": prefix, "value": None}}], aborted
    first, again, refused = client.results(cluster.urls, *[add(prefix, 1, committed)] * 2, refusal)
    assert first == again == {"value": [1]}
    assert (refused["error"], refused["status"], refused["answer"]["id"]) == (
        "Aborted",
        409,
        aborted,
    )
    ids = [committed, aborted, unsent]
    calls = [("status", unsent), *(("resolve", id) for id in ids), ("status", committed)]
    answers = client.values(cluster.urls[:1], *calls)
    assert [answer["id"] for answer in answers] == [unsent, *ids, committed]
    outcomes = [answer["outcome"] for answer in answers]
    assert outcomes == ["none", "committed", "aborted", "cancelled", "committed"]
    assert client.results(cluster.urls, add(prefix, 1, unsent))[0]["error"] == "Aborted"
    assert cluster.number(prefix) == 1


def test_invalid_requests_fail_with_the_cause(client, cluster):
    calls = [("get", "k", "soon"), ("status", "../../thunks"), ("resolve", "7"), ("call", "a/b", 1)]
    results = client.results(cluster.urls[:1], *calls)
    assert [result["status"] for result in results] == [400, 400, 400, 404]
    assert [result["error"] for result in results[:3]] == ["Failed"] * 3
    assert "mode" in results[0]["message"] and "a/b" in results[3]["message"]


def test_tokens_and_https(client, secure, prefix):
    put, get = ("put", prefix, "1"), ("get", prefix)
    assert client.values(secure.tls_urls, put, get, token=WRITER, trusting=True)[1] == b"1"
    denied, read = client.results(secure.urls, put, get, token=READER)
    assert (denied["status"], read) == (403, {"value": b"1"})
    results = client.results(secure.urls, get, ("watch", prefix, None, 1))
    assert [(result["error"], result["status"]) for result in results] == [("Failed", 401)] * 2


def test_a_certificate_for_another_host_is_rejected(client, secure, prefix):
    other = secure.tls_urls[0].replace("127.0.0.1", "localhost")
    [result] = client.results([other], ("get", prefix), token=READER, trusting=True, deadline=1)
    assert (result["error"], result["status"]) == ("Failed", None)
