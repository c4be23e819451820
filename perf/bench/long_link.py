"""A TCP proxy on loopback that adds a round-trip time, for kernels without netem.

Usage: long_link.py LISTEN_PORT TARGET_PORT ROUND_TRIP_MS
"""

import asyncio
import sys
import time
from collections import deque
from contextlib import suppress

# Linux's default limit for a send buffer, which bounds the bytes in flight on a real link.
WINDOW_BYTES = 4 << 20
CHUNK_BYTES = 256 << 10


async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, round_trip: float) -> None:
    loop = asyncio.get_running_loop()
    unacknowledged: deque[tuple[float, int]] = deque()
    in_flight = 0
    with suppress(ConnectionError):
        while chunk := await reader.read(CHUNK_BYTES):
            while in_flight + len(chunk) > WINDOW_BYTES:
                acknowledged_at, size = unacknowledged.popleft()
                await asyncio.sleep(max(0, acknowledged_at - time.monotonic()))
                in_flight -= size
            unacknowledged.append((time.monotonic() + round_trip, len(chunk)))
            in_flight += len(chunk)
            loop.call_later(round_trip / 2, writer.write, chunk)
    loop.call_later(round_trip / 2, writer.close)


async def main(listen_port: int, target_port: int, round_trip_ms: int) -> None:
    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        their_reader, their_writer = await asyncio.open_connection("127.0.0.1", target_port, limit=CHUNK_BYTES)
        await asyncio.gather(forward(reader, their_writer, round_trip_ms / 1000), forward(their_reader, writer, round_trip_ms / 1000))

    await (await asyncio.start_server(serve, "127.0.0.1", listen_port)).serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*map(int, sys.argv[1:])))
