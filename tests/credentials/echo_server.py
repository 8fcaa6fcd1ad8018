"""A server whose errors repeat the request's URL, headers and body."""

import json
from base64 import b64decode
from http.server import BaseHTTPRequestHandler
from urllib.parse import quote

MARK = "ECHO"
"""Begins each echo, so that a test can tell that the reply was quoted."""
_DULL_HEADERS = ("accept", "connection", "content-", "grpc-", "host", "user-agent", "x-apprise")
"""These would push the secrets out of the part that dnslb quotes."""


class EchoHandler(BaseHTTPRequestHandler):
    """Responds in the server's ``style``, and records each echo in its ``echoes``."""

    wbufsize = -1  # A check closes the connection after the headers, so send all at once.

    def handle(self):
        if self.rfile.peek(1).startswith(b"*"):
            self._serve_redis()
        else:
            super().handle()

    def _serve_redis(self):
        arguments = []
        while count_line := self.rfile.readline():
            lines = [self.rfile.readline().decode().strip() for _ in range(2 * int(count_line[1:]))]
            arguments += lines[1::2]
            self.wfile.write(f"-ERR {self._echo(arguments)}\r\n".encode())
            self.wfile.flush()

    def do_GET(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0)).decode()
        if self.path == "/accepting/v3/auth/authenticate":
            self._send(200, json.dumps({"token": json.loads(body)["password"]}))
            return
        values = [v for k, v in self.headers.items() if not k.lower().startswith(_DULL_HEADERS)]
        logins = [b64decode(value[6:]).decode() for value in values if value.startswith("Basic ")]
        self._send_error(self._echo([*logins, *values, self.path, body]))

    def do_POST(self):
        self.do_GET()

    def _echo(self, parts):
        text = " ".join([MARK, *parts])
        self.server.echoes.append(text)
        return text

    def _send_error(self, text):
        error = {"code": 500, "message": text}
        match self.server.style:
            case "malformed":
                self.wfile.write(f"{text}\r\n\r\n".encode())
            case "json":  # It has the fields of etcd, Kubernetes, Cloudflare and AutoDNS.
                status = {"type": "ERROR", "text": text}
                self._send(400, json.dumps({**error, "errors": [error], "status": status}))
            case "event":  # It ends a watch of etcd or Kubernetes.
                event = {"error": error, "type": "ERROR", "object": error}
                self._send(200, f"{json.dumps(event)}\n")
            case "redirect" if MARK not in self.path:
                self._send(302, "", location=f"/{quote(text)}")
            case "denied":
                self._send(403, text)
            case _:
                self._send(400, text)

    def _send(self, status, body, location=""):
        self.send_response(status)
        self.send_header("Connection", "close")
        self.send_header("X-Etcd-Index", "1")
        self.send_header("X-Etcd-Cluster-Id", "1")
        if location:
            self.send_header("Location", location)
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass
