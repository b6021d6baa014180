"""An HTTPS proxy on port 4003 that passes nothing on: it answers as a cloud drive, for rclone's own client of that."""

import json
import re
import ssl
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

Answer = tuple[int, Any]
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("drive.pem")


class DriveProxy(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    # The drive's error for an item that is missing.
    missing: dict[str, Any]

    def work(self, body: bytes) -> Answer:
        """The status, with bytes or a value for JSON. Further headers go into `self.extra`."""
        raise NotImplementedError

    def do_CONNECT(self) -> None:
        self.send_response(200)
        self.end_headers()
        with tls.wrap_socket(self.connection, server_side=True) as inner:
            type(self)(inner, self.client_address, self.server)
        self.close_connection = True

    def body(self) -> bytes:
        if self.headers["Transfer-Encoding"] != "chunked":
            return self.rfile.read(int(self.headers["Content-Length"] or 0))
        pieces = []
        while length := int(self.rfile.readline(), 16):
            pieces.append(self.rfile.read(length + 2)[:-2])
        self.rfile.readline()
        return b"".join(pieces)

    def range_of(self, content: bytes) -> Answer:
        asked = re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers["Range"] or "")
        return (206, content[int(asked[1]) : int(asked[2] or len(content)) + 1]) if asked else (200, content)

    def do_GET(self) -> None:
        self.extra: dict[str, str] = {}
        try:
            status, answer = self.work(self.body())
        except FileNotFoundError:
            status, answer = 404, {"error": self.missing}
        content = answer if isinstance(answer, bytes) else json.dumps(answer).encode()
        self.send_response(status)
        for name, value in (self.extra | {"Content-Length": str(len(content))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_PUT = do_POST = do_PATCH = do_DELETE = do_GET

    @classmethod
    def serve(cls) -> None:
        ThreadingHTTPServer(("127.0.0.1", 4003), cls).serve_forever()
