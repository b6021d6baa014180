"""A disk for the tests of rescue.py that takes `README` and `readme` for one name, and é however it is written.

It is a FUSE mount over an ordinary folder, because kernels are often built without exFAT and without folding of case.
"""
import contextlib
import ctypes
import errno
import os
import struct
import threading
import unicodedata
import unittest
from collections.abc import Iterator

LOOKUP, GETATTR, SETATTR, READLINK, SYMLINK, MKNOD, MKDIR, UNLINK, LINK = 1, 3, 4, 5, 6, 8, 9, 10, 13
OPEN, READ, WRITE, RELEASE, INIT, OPENDIR, READDIR, RELEASEDIR = 14, 15, 16, 18, 26, 27, 28, 29
UNANSWERED = 2, 36, 42


def folded(name: bytes) -> str:
    return unicodedata.normalize("NFD", os.fsdecode(name)).lower()


class Disk:
    """Answers the kernel. Nothing may be cached: every name is looked up again."""

    def __init__(self, folder: str, links: bool) -> None:
        self.paths, self.links = [b"", os.fsencode(folder)], links

    def child(self, folder: bytes, body: bytes) -> bytes:
        name = body.split(b"\0")[0]
        return os.path.join(folder, next((n for n in os.listdir(folder) if folded(n) == folded(name)), name))

    def attributes(self, path: bytes) -> bytes:
        s = os.lstat(path)
        seconds, nanos = divmod(s.st_mtime_ns, 10**9)
        return struct.pack("<3Q3q10I", s.st_ino, s.st_size, s.st_blocks, 0, seconds, 0, 0, nanos, 0,
                           s.st_mode, s.st_nlink, s.st_uid, s.st_gid, 0, 4096, 0)

    def entry(self, path: bytes) -> bytes:
        attributes = self.attributes(path)
        if path not in self.paths:
            self.paths.append(path)
        return struct.pack("<4Q2I", self.paths.index(path), 0, 0, 0, 0, 0) + attributes

    def change(self, path: bytes, body: bytes) -> None:
        valid, size, seconds, nanos, mode = struct.unpack_from("<I12xQ16xq12xI4xI", body)
        if valid & 1:
            os.chmod(path, mode & 0o7777)
        if valid & 8:
            os.truncate(path, size)
        if valid & 32:
            os.utime(path, ns=(0, seconds * 10**9 + nanos), follow_symlinks=False)

    def make(self, op: int, folder: bytes, body: bytes) -> bytes:
        path = self.child(folder, body[{SYMLINK: 0, MKNOD: 16}.get(op, 8):])
        if op == SYMLINK:
            os.symlink(body.split(b"\0")[1], path)
        elif op == MKNOD:
            os.mknod(path, int.from_bytes(body[:4], "little"))
        elif op == MKDIR:
            os.mkdir(path, int.from_bytes(body[:4], "little") & 0o7777)
        elif self.links:
            os.link(self.paths[int.from_bytes(body[:8], "little")], path, follow_symlinks=False)
        else:
            raise OSError(errno.EPERM, "no hard links")
        return self.entry(path)

    def answer(self, op: int, path: bytes, body: bytes) -> bytes:
        if op == INIT:
            return struct.pack("<4I2HI40x", 7, 31, 65536, 1 << 5, 12, 9, 131072)
        if op == LOOKUP:
            return self.entry(self.child(path, body))
        if op in (SYMLINK, MKNOD, MKDIR, LINK):
            return self.make(op, path, body)
        if op in (GETATTR, SETATTR):
            if op == SETATTR:
                self.change(path, body)
            return bytes(16) + self.attributes(path)
        if op == READLINK:
            return os.readlink(path)
        if op == UNLINK:
            os.unlink(self.child(path, body))
            return b""
        if op in (OPEN, OPENDIR, RELEASE, RELEASEDIR):
            return bytes(16 if op in (OPEN, OPENDIR) else 0)
        if op not in (READ, WRITE, READDIR):
            raise OSError(errno.ENOSYS, "not needed")
        offset, size = struct.unpack_from("<8xQI", body)
        if op == READDIR:
            names = sorted(os.listdir(path))[offset:offset + 1]
            return b"".join(struct.pack("<2Q2I", 1, offset + 1, len(n), 0) + n + bytes(-len(n) % 8) for n in names)
        with open(path, "r+b") as file:
            file.seek(offset)
            return file.read(size) if op == READ else struct.pack("<I4x", file.write(body[40:40 + size]))

    def serve(self, fd: int) -> None:
        """Ends when the disk is unmounted. A fault in here ends the mount, so that no test hangs."""
        with open(fd, "r+b", buffering=0) as kernel, contextlib.suppress(OSError):
            while request := kernel.read(1 << 18):
                op, unique, node = struct.unpack_from("<4xI2Q", request)
                if op in UNANSWERED:
                    continue
                try:
                    error, data = 0, self.answer(op, self.paths[node], request[40:])
                except OSError as e:
                    error, data = -(e.errno or errno.EIO), b""
                kernel.write(struct.pack("<IiQ", 16 + len(data), error, unique) + data)


@contextlib.contextmanager
def mounted(folder: str, place: str, links: bool, disk: "Disk | None" = None) -> Iterator[None]:
    """Shows `folder` at `place`. `links` says whether hard links can be made there. `disk` is one with other faults."""
    if os.geteuid() != 0 or not os.path.exists("/dev/fuse"):
        raise unittest.SkipTest("needs root and /dev/fuse")
    fd, libc = os.open("/dev/fuse", os.O_RDWR), ctypes.CDLL(None, use_errno=True)
    if libc.mount(b"poor", os.fsencode(place), b"fuse", 0, b"fd=%d,rootmode=40000,user_id=0,group_id=0" % fd):
        os.close(fd)
        raise OSError(ctypes.get_errno(), "cannot mount", place)
    threading.Thread(target=(disk or Disk(folder, links)).serve, args=(fd,), daemon=True).start()
    try:
        yield
    finally:
        libc.umount2(os.fsencode(place), 3)  # MNT_FORCE | MNT_DETACH
