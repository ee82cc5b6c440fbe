"""Once an attempt may have arrived, the only failure is `Unknown` with the id."""

import json

import pytest
from calls import add, assert_unknown, new_id
from cluster import eventually
from faults import Scripted

COMMITTED = 200, {"outcome": "committed", "timestamp": "1", "output": [1]}
REFUSED = 503, {"outcome": "refused", "reason": "overloaded"}
UNKNOWN = 504, {"outcome": "unknown", "reason": "no majority"}
DENIED = 401, {"reason": "no token"}
ABORTED = 409, {"outcome": "aborted", "reason": "sold out"}
EXPIRED = 409, {"outcome": "aborted", "reason": "the transaction id has expired: it was created"}
EARLY = 409, {"outcome": "aborted", "reason": "the transaction id was created 70000 ms after"}

SCRIPTS = [
    ([UNKNOWN, REFUSED], "Unknown"),
    ([UNKNOWN, DENIED], "Unknown"),
    ([UNKNOWN, EARLY], "Unknown"),
    ([UNKNOWN, ABORTED], "Aborted"),
    ([UNKNOWN, REFUSED, COMMITTED], None),
    ([EXPIRED], "Unknown"),
    ([(502, "<h1>Bad gateway</h1>"), REFUSED], "Unknown"),
    ([(503, "no upstream")], "Unknown"),
    ([(500, {"reason": "internal error"})], "Unknown"),
    ([(200, "<h1>Welcome</h1>")], "Unknown"),
    ([(200, [])], "Unknown"),
    ([(502, ""), (429, ""), (408, ""), COMMITTED], None),
    ([REFUSED, DENIED], "Failed"),
    ([(413, "too large")], "Failed"),
    ([(500, {"outcome": "refused", "reason": "key discovery failed"})], "Failed"),
    ([EARLY], "Aborted"),
]


def test_responses_decide_the_failure_and_every_attempt_has_the_same_id(client):
    for responses, error in SCRIPTS:
        # On a loaded machine a deadline passes early, or a second attempt is still under way. Both
        # rightly give Unknown, so only that is tried again.
        for deadline in (0.3, 3, 10, 10):
            with Scripted(*responses) as node:
                [result] = client.results([node.url], add("n"), deadline=deadline)
            is_complete = len(node.requests) >= len(responses)
            if is_complete and (error == "Unknown" or result.get("error") != "Unknown"):
                break
        assert result.get("error") == error, (responses, result)
        [id] = {id for id, _ in node.requests}
        if error == "Unknown":
            assert_unknown(result, id)


def test_a_request_that_reached_no_node_is_a_plain_failure(client, dead):
    with Scripted(REFUSED) as node:

        def fails_plainly():
            # Unknown only if the deadline falls into an attempt.
            results = client.results([dead], add("n"), deadline=0.3)
            results += client.results([dead, node.url], add("n"), deadline=0.3)
            return [result["error"] for result in results] == ["Failed"] * 2

        eventually(fails_plainly, "a plain failure")


def test_a_refused_resend_or_resolve_leaves_the_outcome_unknown(client):
    id = new_id()
    with Scripted(UNKNOWN, DENIED) as node:
        for result in client.results([node.url], add("n", 1, id), add("n", 1, id), ("resolve", id)):
            assert_unknown(result, id)


def test_an_expired_id_is_unknown(client, cluster, prefix):
    id = new_id(age=3600)
    assert_unknown(client.results(cluster.urls, add(prefix, 1, id), deadline=2)[0], id)
    assert client.values(cluster.urls, ("resolve", id))[0]["outcome"] == "expired"


def test_without_a_majority_the_outcome_is_unknown_until_it_is_resolved(client, cluster, prefix):
    with cluster.frozen(1, 2):
        [result] = client.results(cluster.urls, add(prefix), deadline=2)
    assert_unknown(result)
    [resolved] = client.values(cluster.urls, ("resolve", result["id"]))
    assert cluster.number(prefix) == {"committed": 1, "cancelled": 0}[resolved["outcome"]]


def test_a_client_with_a_wrong_clock_commits_once(client, cluster, prefix):
    for count, seconds in enumerate((300, -3600, 86_400), 1):
        assert client.values(cluster.urls[:1], ("skew", seconds), add(prefix))[1] == [count]
    # The caller's own id is never replaced.
    [result] = client.results(cluster.urls[:1], add(prefix, 1, new_id(age=-300)))
    assert "error" in result and cluster.number(prefix) == 3


def test_an_id_is_replaced_only_if_no_attempt_under_it_can_commit(client):
    too_old = 504, {"outcome": "unknown", "expired": True, "reason": "the id has expired"}
    for seconds, responses, ids in [
        (300, [UNKNOWN, EARLY], 1),
        (-590, [UNKNOWN, too_old, DENIED], 1),
        (-3600, [UNKNOWN, too_old, COMMITTED], 2),
    ]:
        with Scripted(*responses, tells_time=True) as node:
            _, result = client.results([node.url], ("skew", seconds), add("n"))
        assert len({id for id, _ in node.requests}) == ids, responses
        assert result.get("error") == ("Unknown" if ids == 1 else None), responses


def test_an_id_from_the_future_is_kept_while_an_attempt_is_unanswered(client):
    with Scripted(COMMITTED, delay=60) as hung, Scripted(EARLY, tells_time=True) as node:
        # Only a loaded machine needs the longer deadlines to reach the second node.
        for deadline in 0.4, 3, 10:
            [result] = client.results([hung.url, node.url], add("n"), deadline=deadline)
            if node.requests:
                break
    assert_unknown(result)
    assert [id for id, _ in node.requests] == [result["id"]]


def test_a_slow_transaction_is_not_given_up(client):
    with Scripted(COMMITTED, delay=1) as one, Scripted(COMMITTED, delay=1) as two:
        assert client.values([one.url, two.url], add("n")) == [[1]]
        assert len({id for id, _ in one.requests + two.requests}) == 1


def test_a_gateways_404_is_not_an_absent_key(client):
    with Scripted((404, "no such service")) as gateway:
        # Only a loaded machine needs the longer deadlines to get an answer.
        for deadline in 2, 10, 30:
            [result] = client.results([gateway.url], ("get", "k"), deadline=deadline)
            if result.get("error") != "Failed" or result["status"] is not None:
                break
    assert (result["error"], result["status"]) == ("Failed", 404)


def test_a_gateways_page_is_not_a_value(client):
    with Scripted((200, "<h1>Back soon</h1>")) as gateway:
        [result] = client.results([gateway.url], ("get", "k"), deadline=2)
    assert result["error"] == "Failed"


NO_ROUTE = [(404, "no such route"), (404, {"message": "no route"}), (405, ""), (421, "")]


def test_calls_outlast_a_gateway_without_a_route_and_end_at_a_nodes_404(client):
    with Scripted(*NO_ROUTE, COMMITTED) as gateway:
        [result] = client.results([gateway.url], ("put", "k", "v"))
    assert "value" in result and len({id for id, _ in gateway.requests}) == 1
    # A slow attempt is hedged, and the answer to the hedge must not be the success.
    with Scripted(*[(404, {"reason": "no such query"})] * 4, (200, {"output": 1})) as node:
        [result] = client.results([node.url], ("query", "none", {}))
    assert (result["status"], result["message"]) == (404, "no such query")


def test_streams_outlast_a_gateway_without_a_route(client):
    def event(n):
        return 200, f'id: {n}\ndata: {{"subscription": 0, "output": {n}, "changes": [{{}}]}}\n\n'

    with Scripted(event(1), *NO_ROUTE, event(2)) as gateway:
        assert client.values([gateway.url], ("live", "q", {}, [[]])) == [[1, 2]]
        assert all(body for _, body in gateway.requests), "it goes on asking for a list"
    with Scripted(*NO_ROUTE, event(1)) as gateway:
        assert client.values([gateway.url], ("live", "q", {}, [])) == [[1]]
    with Scripted(event(1), *NO_ROUTE, event(2)) as gateway:
        [changes] = client.values([gateway.url], ("watch", "", None, 2))
    assert [change["cursor"] for change in changes] == ["1", "2"]


@pytest.mark.parametrize("status", [410, 503])
def test_a_watch_that_a_node_ends_fails_only_if_no_other_can_continue(client, status):
    end = f'id: 1\n\nevent: end\ndata: {{"status": {status}, "reason": "ended"}}\n\n'
    change = 'id: 2\ndata: {"changes": [{"key": "k"}]}\n\n'
    with Scripted(*[(200, end)] * 5, (200, change)) as node:
        [result] = client.results([node.url], ("watch", "", None, 1))
    if status == 410:
        assert (result["error"], result["status"]) == ("Failed", 410)
    else:
        assert result == {"value": [{"key": "k", "cursor": "2"}]}


def test_with_groups_a_call_and_its_retry_have_an_id_that_a_node_has_made(client):
    id, call = new_id(), ("call", "shop.sell", {"shop": 7})
    # A second attempt on a loaded machine shifts the script, so each answer fits both requests.
    both = 200, {**COMMITTED[1], "id": id}
    with Scripted(both, both, UNKNOWN, both, has_groups=True) as node:
        assert client.values([node.url], call, call) == [[1], [1]]
    [asked] = {body for given, body in node.requests if given is None}
    assert json.loads(asked) == {"call": "shop.sell", "arguments": {"shop": 7}}
    ids = {given for given, _ in node.requests}
    assert id in ids and len(ids) == 3


def test_a_query_that_is_too_long_for_a_url_is_posted(client):
    arguments = {"ids": list(range(10**6, 10**6 + 1000))}
    with Scripted((200, {"at": "1.0", "output": 7})) as node:
        assert client.values([node.url], ("query", "profiles", arguments)) == [7]
    assert json.loads(node.requests[0][1]) == arguments
