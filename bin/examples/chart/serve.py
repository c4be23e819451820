"""Serves the chart, and relays a one-partition topic to each browser as server-sent events."""

import re
import sys
import time
from contextlib import closing
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from confluent_kafka import KafkaException, TopicPartition
from streaming import TIMEOUT_SECONDS, new_consumer, poll

HISTORY_SECONDS = 60
FILES = {"/": ("index.html", "text/html"), "/chart.mjs": ("chart.mjs", "text/javascript")}


class Server(ThreadingHTTPServer):
    def __init__(self, bootstrap: str, group: str, topic: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.bootstrap, self.group, self.topic = bootstrap, group, topic


class Handler(BaseHTTPRequestHandler):
    server: Server

    def do_GET(self) -> None:
        last_id = self.headers.get("Last-Event-ID", "")
        if self.path in FILES:
            name, content_type = FILES[self.path]
            self.begin(content_type)
            self.wfile.write(Path(__file__).with_name(name).read_bytes())
        elif self.path != "/events":
            self.send_error(HTTPStatus.NOT_FOUND)
        elif not re.fullmatch(r"[0-9]{0,18}", last_id):
            self.send_error(HTTPStatus.BAD_REQUEST, "Last-Event-ID must be an offset")
        else:
            try:
                self.relay(last_id)
            except ConnectionError as error:
                self.log_message("browser disconnected: %s", error)

    def begin(self, content_type: str) -> None:
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", f"{content_type}; charset=utf-8")
        self.send_header("Cache-Control", "no-store")
        self.send_header("Content-Security-Policy", "default-src 'self'; style-src 'unsafe-inline'; img-src data:")
        self.end_headers()

    def relay(self, last_id: str) -> None:
        with closing(new_consumer(self.server.bootstrap, self.server.group)) as consumer:
            if last_id:
                start = TopicPartition(self.server.topic, 0, int(last_id) + 1)
            else:
                since_ms = int((time.time() - HISTORY_SECONDS) * 1000)
                [start] = consumer.offsets_for_times([TopicPartition(self.server.topic, 0, since_ms)], TIMEOUT_SECONDS)
                if start.error:
                    raise KafkaException(start.error)
            # Every browser needs every record, so the consumer does not join the group.
            consumer.assign([start])
            self.begin("text/event-stream")
            while True:
                events = [b"id: %d\ndata: %s\n\n" % (message.offset(), message.value()) for message in poll(consumer, 1)]
                # Writing a comment while the topic is idle detects a closed connection.
                self.wfile.write(b"".join(events) or b":\n\n")


def main(bootstrap: str, group: str, topic: str, url_file: str) -> None:
    with Server(bootstrap, group, topic) as server:
        Path(url_file).write_text(f"http://127.0.0.1:{server.server_port}/")
        server.serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
