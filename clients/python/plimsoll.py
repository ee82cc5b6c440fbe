"""A client of Plimsoll over HTTP (docs/reference/http.md). It needs Python 3.8 and nothing else.

    from plimsoll import Plimsoll

    bank = Plimsoll("http://127.0.0.1:7480", "http://127.0.0.1:7481")
    bank.put("greeting", "hello")
    bank.get("greeting")  # b'hello'
    bank.call("bank.transfer", {"from": "ann", "to": "bob", "amount": 30})

For `https://` give the certificate of the cluster's authority: `Plimsoll("https://db1:7480", authority="authority.pem")`.

When a node does not answer, the next one is asked. A transaction keeps its id, and so takes effect once however often it is sent. An object is for one
thread at a time.
"""

import http.client
import json
import os
import ssl
import time
import urllib.parse
import uuid


class Failed(Exception):
    """There is no answer. `status` is that of HTTP, or None where no node answered; `answer` is what was said, such as the reason."""

    def __init__(self, status, answer):
        super().__init__(answer.get("reason", "no answer"))
        self.status, self.answer = status, answer


class Aborted(Failed):
    """The transaction was refused, and changed nothing."""


class Unknown(Failed):
    """The transaction may take effect or not: send it again under the id in `answer`, or ask for its status."""


def new_id():
    """The id of a transaction: a UUID of version 7."""
    milliseconds = time.time_ns() // 1_000_000
    random = int.from_bytes(os.urandom(10), "big")
    bits = milliseconds << 80 | random
    bits = bits & ~(0xF << 76) & ~(0x3 << 62) | 0x7 << 76 | 0x2 << 62
    return str(uuid.UUID(int=bits))


def _plain(value):
    """A key or value of JSON: text, or bytes where it is none."""
    return bytes.fromhex(value["hex"]) if isinstance(value, dict) else value


class Plimsoll:
    """A database. `deadline` is how long a call tries all nodes, in seconds."""

    def __init__(self, *nodes, token=None, authority=None, deadline=10.0):
        if not nodes:
            raise ValueError("give a node at least, as in http://127.0.0.1:7480")
        self._nodes = [urllib.parse.urlsplit(node if "://" in node else "http://" + node) for node in nodes]
        self._tls = ssl.create_default_context(cafile=authority)
        self._headers = {"Authorization": "Bearer " + token} if token else {}
        self._deadline = deadline
        self._connection = None

    def call(self, thunk, arguments, id=None):
        """Runs a transaction by its thunk's name, as `bank.transfer` or `bank.transfer@2`. Gives its output."""
        return self._submit("POST", "/v1/call/" + thunk, json.dumps(arguments), id)["output"]

    def operations(self, *operations, id=None):
        """Several operations as one, such as `{"add": {"key": "n", "number": 1}}`. Gives what each gave."""
        return self._submit("POST", "/v1/txn", json.dumps({"operations": operations}), id)["output"]

    def put(self, key, value, id=None):
        """Writes a text or bytes. Gives where it took effect."""
        return self._submit("PUT", "/v1/kv/" + urllib.parse.quote(key), value, id)["timestamp"]

    def delete(self, key, id=None):
        """Gives whether there was something."""
        return self._submit("DELETE", "/v1/kv/" + urllib.parse.quote(key), None, id)["removed"]

    def get(self, key, mode="strict"):
        """The bytes at a key, or None."""
        try:
            return self._send("GET", "/v1/kv/" + urllib.parse.quote(key) + "?mode=" + mode, None, {})
        except Failed as failed:
            if failed.status == 404:
                return None
            raise

    def scan(self, prefix="", mode="strict"):
        """Every key and value behind a prefix, in order and of one snapshot."""
        page = {"next": ""}
        while page["next"] is not None:
            query = {"prefix": prefix, "mode": mode, "limit": 1000}
            if page["next"]:
                query.update(after=page["next"], mode="at:" + page["at"])
            page = json.loads(self._send("GET", "/v1/scan?" + urllib.parse.urlencode(query), None, {}))
            for entry in page["entries"]:
                yield _plain(entry["key"]), _plain(entry["value"])

    def watch(self, prefix="", after=None):
        """Every change behind a prefix from now on, or behind the place `after`, without end. Gives the place to go on behind, and
        `{"timestamp", "key", "value"}` for each change of one moment; of what was deleted the value is None."""
        headers = {"Last-Event-ID": after} if after else {}
        while True:
            for name, text in self._events("/v1/watch?" + urllib.parse.urlencode({"prefix": prefix}), headers):
                said = json.loads(text) if name == "data" else {}
                if name == "id":
                    headers["Last-Event-ID"] = text
                elif "changes" in said:
                    yield headers["Last-Event-ID"], said["changes"]
                elif said.get("status") == 410:
                    raise Failed(410, said)

    def _events(self, path, headers):
        """The fields of an endless answer, until the node or the connection fails."""
        try:
            for line in self._open("GET", path, None, headers):
                name, _, text = line.decode().strip().partition(":")
                yield name, text.strip()
        except (OSError, http.client.HTTPException):
            pass
        self._leave()

    def _submit(self, method, path, body, id):
        headers = {"Idempotency-Key": id or new_id()}
        return json.loads(self._send(method, path, body, headers))

    def _send(self, method, path, body, headers):
        return self._open(method, path, body, headers, whole=True)

    def _leave(self):
        """The next node is asked from now on."""
        self._connection = None
        self._nodes.append(self._nodes.pop(0))

    def _connect(self):
        node, timeout = self._nodes[0], self._deadline / 2
        if node.scheme == "https":
            return http.client.HTTPSConnection(node.netloc, timeout=timeout, context=self._tls)
        return http.client.HTTPConnection(node.netloc, timeout=timeout)

    def _open(self, method, path, body, headers, whole=False):
        body = body.encode() if isinstance(body, str) else body
        until, last = time.monotonic() + self._deadline, Failed(None, {})
        while time.monotonic() < until:
            try:
                if self._connection is None:
                    self._connection = self._connect()
                self._connection.request(method, path, body, {**self._headers, **headers})
                answer = self._connection.getresponse()
                if answer.status < 300:
                    return answer.read() if whole else answer
                said = json.loads(answer.read())
                kind = {409: Aborted, 504: Unknown}.get(answer.status, Failed)
                last = kind(answer.status, said)
                if answer.status not in (503, 504):
                    raise last
            except (OSError, http.client.HTTPException) as error:
                last = Failed(None, {"reason": "no node answers: %r" % error})
            # Another node, or the same one after a while.
            self._leave()
            time.sleep(0.02)
        raise last
