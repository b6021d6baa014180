"""A folder of large files that take no room: a FUSE server makes their bytes when they are read.

It speaks the kernel's protocol (linux/fuse.h) itself. A read then costs two system calls and one copy, and nothing must be built.
"""

import errno
import os
import random
import signal
import struct
import subprocess
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

FILM_LEN = 64 << 20
# About the mean chunk of random data.
CHUNK_LEN = 1280 << 10
NOISE_LEN = 4096

LOOKUP, FORGET, GETATTR, OPEN, READ, STATFS, RELEASE = 1, 2, 3, 14, 15, 17, 18
INIT, OPENDIR, READDIR, RELEASEDIR, INTERRUPT, BATCH_FORGET = 26, 27, 28, 29, 36, 42
FOPEN_DIRECT_IO, FUSE_MAX_PAGES, DT_REG = 1, 1 << 22, 8
REQUEST, REPLY = struct.Struct("=4xIQQ16x"), struct.Struct("=IiQ")
ROOT, FIRST_INODE = 1, 2

Pieces = list[bytes | memoryview]


class Content:
    """Each chunk has a boundary, the numbers of its film and itself, some noise, and then blanks.

    A chunker finds no cut in blanks, and would make only chunks of the largest size. `boundary` has bytes in which it cuts.
    """

    def __init__(self, boundary: bytes) -> None:
        self.boundary = boundary
        self.noise = random.Random(0).randbytes(1 << 20)
        self.blanks = memoryview(b" " * CHUNK_LEN)

    def read(self, film: int, at: int, length: int) -> Pieces:
        pieces: Pieces = []
        end = min(at + length, FILM_LEN)
        while at < end:
            chunk, start = divmod(at, CHUNK_LEN)
            stop = min(CHUNK_LEN, start + end - at)
            noise_at = chunk * NOISE_LEN
            head = self.boundary + struct.pack("<QQ", film, chunk) + self.noise[noise_at : noise_at + NOISE_LEN]
            pieces += [head[start:stop], self.blanks[max(start, len(head)) : stop]]
            at += stop - start
        return pieces


def attributes(inode: int) -> bytes:
    size = 0 if inode == ROOT else FILM_LEN
    mode = 0o40755 if inode == ROOT else 0o100644
    stamp = 1_600_000_000 + inode
    return struct.pack("=6Q12xII20x", inode, size, size // 512, stamp, stamp, stamp, mode, 1)


def answer(content: Content, films: range, opcode: int, inode: int, body: bytes) -> Pieces | int:
    """The reply to a request, or the number of its error."""
    if opcode == READ:
        return content.read(inode - FIRST_INODE, *struct.unpack_from("=8xQI", body))
    if opcode == LOOKUP:
        name = body.rstrip(b"\0")
        if not name.isdigit() or int(name) not in films:
            return errno.ENOENT
        found = int(name) + FIRST_INODE
        return [struct.pack("=4Q8x", found, 0, 3600, 3600), attributes(found)]
    if opcode == GETATTR:
        return [struct.pack("=Q8x", 3600), attributes(inode)]
    if opcode == READDIR:
        skipped, room = struct.unpack_from("=8xQI", body)
        listed = enumerate(films[skipped:][: room // 32], skipped + 1)
        return [b"".join(struct.pack("=QQII8s", film + FIRST_INODE, after, 8, DT_REG, b"%08d" % film) for after, film in listed)]
    if opcode in (OPEN, OPENDIR):
        return [struct.pack("=8xI4x", FOPEN_DIRECT_IO if opcode == OPEN else 0)]
    if opcode in (RELEASE, RELEASEDIR):
        return []
    if opcode == STATFS:
        return [struct.pack("=40x3I28x", 4096, 255, 4096)]
    if opcode == INIT:
        return [struct.pack("=II4xI4xI4xH34x", 7, 31, FUSE_MAX_PAGES, 4096, 256)]
    return errno.ENOSYS


def serve(device: int, content: Content, films: range) -> None:
    while True:
        request = os.read(device, 16 << 10)
        opcode, unique, inode = REQUEST.unpack_from(request)
        if opcode in (FORGET, BATCH_FORGET, INTERRUPT):
            continue
        reply = answer(content, films, opcode, inode, request[REQUEST.size :])
        if isinstance(reply, int):
            os.write(device, REPLY.pack(REPLY.size, -reply, unique))
        else:
            os.writev(device, [REPLY.pack(REPLY.size + sum(map(len, reply)), 0, unique), *reply])


@contextmanager
def mounted(folder: Path, content: Content, films: range) -> Iterator[int]:
    """Shows the films of these numbers. Yields the server's process id."""
    folder.mkdir(exist_ok=True)
    with open("/dev/fuse", "r+b", buffering=0) as file:
        device = file.fileno()
        options = f"ro,fd={device},rootmode=40000,user_id=0,group_id=0"
        subprocess.run(["mount", "-i", "-t", "fuse", "-o", options, "films", folder], pass_fds=[device], check=True)
        server = os.fork()
        if server == 0:
            try:
                serve(device, content, films)
            except OSError:
                traceback.print_exc()
            finally:
                os._exit(1)
    try:
        yield server
    finally:
        os.kill(server, signal.SIGKILL)
        os.waitpid(server, 0)
        subprocess.run(["umount", "--lazy", folder], check=True)
