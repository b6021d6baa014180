"""Serves one document without a size on port 4002, as Google's are. It breaks off while the file `cut` exists."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Drive(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_HEAD(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html" if self.path == "/" else "text/plain")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()

    def do_GET(self) -> None:
        self.do_HEAD()
        self.close_connection = self.path != "/" and os.path.exists("cut")
        piece = b'<a href="letter">letter</a>' if self.path == "/" else b"x" * 50_000
        chunk = b"%x\r\n%s\r\n" % (len(piece), piece)
        self.wfile.write(chunk)
        if not self.close_connection:
            self.wfile.write((b"" if self.path == "/" else chunk) + b"0\r\n\r\n")


ThreadingHTTPServer(("127.0.0.1", 4002), Drive).serve_forever()
