"""A long line on this machine, of 500 Mbit/s for all connections: line.py PORT SERVER_PORT ROUND_TRIP_MS."""

import asyncio
import sys
import time

BYTES_PER_SECOND = 500e6 / 8
PORT, SERVER_PORT, ROUND_TRIP_MS = map(int, sys.argv[1:])
# When each direction has sent all that it was given.
free_at = [0.0, 0.0]


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, direction: int) -> None:
    queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(32)

    async def take() -> None:
        try:
            while data := await reader.read(1 << 18):
                free_at[direction] = max(free_at[direction], time.monotonic()) + len(data) / BYTES_PER_SECOND
                await queue.put((free_at[direction] + ROUND_TRIP_MS / 2000, data))
        except ConnectionError:
            pass
        await queue.put((0, b""))

    taking = asyncio.create_task(take())
    try:
        while (item := await queue.get())[1]:
            await asyncio.sleep(item[0] - time.monotonic())
            writer.write(item[1])
            await writer.drain()
    finally:
        taking.cancel()
        writer.close()


async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await asyncio.sleep(ROUND_TRIP_MS / 1000)
    far_reader, far_writer = await asyncio.open_connection("127.0.0.1", SERVER_PORT)
    await asyncio.gather(carry(reader, far_writer, 0), carry(far_reader, writer, 1), return_exceptions=True)


async def main() -> None:
    await (await asyncio.start_server(connect, "127.0.0.1", PORT)).serve_forever()


asyncio.run(main())
