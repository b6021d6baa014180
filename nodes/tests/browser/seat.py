"""A person at one of the containers of `first_day.sh`: their commands, their menu, and a browser that is on that machine."""

import ctypes
import os
import selectors
import socket
import socketserver
import subprocess
import threading
from contextlib import ExitStack, suppress

from browser import Browser
from waiting import Failed, wait

CLONE_NEWNET = 0x40000000


def docker(*words: str) -> str:
    done = subprocess.run(["docker", *words], capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)
    if done.returncode:
        raise Failed(f"{words}: {done.stdout}{done.stderr}")
    return done.stdout.strip()


def relay(one: socket.socket, other: socket.socket) -> None:
    with selectors.DefaultSelector() as both, suppress(OSError):
        both.register(one, selectors.EVENT_READ, other)
        both.register(other, selectors.EVENT_READ, one)
        while True:
            for key, _ in both.select():
                if not (data := (one if key.data is other else other).recv(1 << 16)):
                    return
                key.data.sendall(data)


def socks_into(stack: ExitStack, container: str, user: int) -> int:
    """A SOCKS server whose connections begin in a container, and belong to this user. Returns its port."""
    network = f"/proc/{docker('inspect', '--format', '{{.State.Pid}}', container)}/ns/net"
    libc = ctypes.CDLL(None, use_errno=True)

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            self.rfile.read(self.rfile.read(2)[1])
            self.wfile.write(b"\5\0")
            # Chromium names every host as a text.
            host, port = self.rfile.read(self.rfile.read(5)[4]).decode(), int.from_bytes(self.rfile.read(2))
            # Both calls change only this thread.
            with open(network) as space:
                if libc.setns(space.fileno(), CLONE_NEWNET):
                    raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
            libc.setfsuid(user)
            with socket.socket() as inner, suppress(OSError):
                # Only addresses: no name is looked up.
                socket.inet_aton(host)
                inner.connect((host, port))
                self.wfile.write(b"\5\0\0\1" + bytes(6))
                relay(self.connection, inner)

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    stack.callback(server.server_close)
    stack.callback(server.shutdown)
    return server.server_address[1]


class Seat:
    def __init__(self, stack: ExitStack, container: str, user: str) -> None:
        self.container, self.user = container, user
        self.browser = Browser(stack, socks_into(stack, container, int(self.root(f"id -u {user}"))))
        self.browser.reset()

    def root(self, line: str) -> str:
        """For what happens to the machine, such as a disk that is plugged in, and for looking at it."""
        return docker("exec", self.container, "sh", "-ec", line)

    def launch(self, entry: str) -> str:
        """Runs a menu entry. Returns the address that it has handed to the desktop, or else its complaint."""
        self.root("rm -f /tmp/opened /tmp/complaint")
        line = self.root(f"sed -n 's/^Exec=//p' /usr/share/applications/{entry}.desktop")
        docker("exec", "--detach", "--user", self.user, self.container, "sh", "-c", f"{line} 2>/tmp/complaint")
        return wait("the menu entry", lambda: self.root("cat /tmp/opened /tmp/complaint 2>/dev/null || true"))
