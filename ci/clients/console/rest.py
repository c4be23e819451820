"""A client of /api/v1 that can send any header."""

import base64
import http.client
import json
import re
import time
from contextlib import closing, contextmanager
from urllib.parse import quote, urlencode

TIMEOUT_SECONDS = 120


def equal(actual, expected):
    assert actual == expected, f"{str(actual)[:600]} != {str(expected)[:600]}"


def eventually(read, expected=True):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (actual := read()) != expected and time.monotonic() < deadline:
        time.sleep(0.2)
    equal(actual, expected)


def group_path(name):
    return f"/groups/{quote(name, safe='')}"


class Rest:
    def __init__(self, node, user=None, password=None):
        self.node = node
        self.headers = {"Authorization": "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()} if user else {}

    @property
    def address(self):
        eventually(lambda: "admin on" in self.node.output())
        return re.search(r"admin on http://(\S+)", self.node.output())[1]

    @contextmanager
    def open(self, method, target, body=None, headers=None):
        with closing(http.client.HTTPConnection(self.address, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request(method, target, body, {**self.headers, **(headers or {})})
            with connection.getresponse() as response:
                yield response

    def raw(self, method, target, body=None, headers=None):
        with self.open(method, target, body, headers) as response:
            return response.status, response.read().decode()

    def _expect(self, status, method, path, *request):
        # On a busy machine a node may miss the API's timeouts. Reads are then repeated.
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            actual, text = self.raw(method, f"/api/v1{path}", *request)
            is_late = actual == 503 != status or re.search(r"did not respond within|does not respond|has not loaded", text)
            if method != "GET" or not is_late or time.monotonic() > deadline:
                assert actual == status, f"{method} {path[:200]}: {actual} {text[:500]}"
                return text
            time.sleep(0.2)

    def download(self, path, status=200, headers=None, **params):
        query = urlencode({name.rstrip("_"): value for name, value in params.items() if value is not None})
        return self._expect(status, "GET", f"{path}?{query}", None, headers)

    def get(self, path, status=200, headers=None, **params):
        return json.loads(self.download(path, status, headers, **params))

    def change(self, method, path, body=None, status=200, headers=None):
        headers = {"X-CSRF-Token": self.get("/session")["csrf_token"], **(headers or {})}
        encoded = body if body is None or isinstance(body, bytes) else json.dumps(body)
        return json.loads(self._expect(status, method, path, encoded, headers))

    def events(self, path, **params):
        """Yields (name, data)."""
        with self.open("GET", f"/api/v1{path}?{urlencode(params)}", headers={"Accept": "text/event-stream"}) as response:
            equal(response.status, 200)
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while name := response.readline():
                assert time.monotonic() < deadline, f"{path} did not send the expected event"
                yield name.decode().removeprefix("event: ").strip(), json.loads(response.readline().removeprefix(b"data: "))
                equal(response.readline(), b"\n")

    def all_records(self, topic, **params):
        records, cursor = [], None
        for _ in range(5000):
            page = self.get(f"/topics/{topic}/records", cursor=cursor, **params)
            if page["offline_partitions"]:
                time.sleep(0.2)
                continue
            records += page["records"]
            if not (cursor := page["cursor"]):
                return records
        raise AssertionError(f"the pages of {topic} do not end")
