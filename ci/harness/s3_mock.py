"""Enough of S3 for the startup probe, with a put condition that it can ignore."""

import hashlib
import re
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Mock(HTTPServer):
    def __init__(self, ignored: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.ignored = ignored
        self.is_down = False
        # The status of a response to GET whose body has 32 MiB.
        self.oversized: int | None = None
        self.etags: dict[str, str] = {}
        self.written: list[str] = []


class Handler(BaseHTTPRequestHandler):
    server: Mock

    def respond(self, status: int, body: str = "", etag: str = "") -> None:
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", etag)
        self.end_headers()
        self.wfile.write(body.encode())

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers["Content-Length"]))

    def do_GET(self) -> None:
        if self.server.is_down:
            self.respond(503)
        elif self.server.oversized:
            with suppress(ConnectionError):
                self.respond(self.server.oversized, " " * (32 << 20))
        elif "list-type" in self.path:
            self.respond(200, "<ListBucketResult/>")
        else:
            self.respond(404, "<Error><Code>NoSuchKey</Code></Error>")

    def do_PUT(self) -> None:
        old, new = self.server.etags.get(self.path), hashlib.sha256(self.body()).hexdigest()
        del self.headers[self.server.ignored]
        if (old and self.headers["If-None-Match"]) or self.headers.get("If-Match", old) != old:
            self.respond(412)
            return
        self.server.etags[self.path] = new
        self.server.written.append(self.path)
        self.respond(200, etag=new)

    def do_POST(self) -> None:
        for key in re.findall("<Key>(.*?)</Key>", self.body().decode()):
            self.server.etags.pop(f"{self.path.partition('?')[0]}/{key}", None)
        self.respond(200, "<DeleteResult><Deleted><Key>any</Key></Deleted></DeleteResult>")


@contextmanager
def ignoring(header: str, certificate_and_key: tuple[Path, Path] | None = None) -> Iterator[Mock]:
    with Mock(header) as server:
        if certificate_and_key:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(*certificate_and_key)
            server.socket = tls.wrap_socket(server.socket, server_side=True)
            server.endpoint = server.endpoint.replace("http:", "https:")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
