"""A slow application behind nginx, with a small pool of workers like PHP-FPM's default."""

import socketserver
import threading
import time
from contextlib import ExitStack, suppress

from tests.system.faults.network import NetNamespace
from tests.system.ports import HOST, free_port

WORKER_COUNT = 5
PAGE_S = 0.2
STARTUP_S = 8
_RESPONSE = "HTTP/1.0 {status}\r\nContent-Type: text/html\r\n\r\n<p>{status} at {now}</p>\n"


class Application:
    """Runs in threads of this process. A request keeps its place even if its client gives up."""

    def __init__(self, netns: NetNamespace) -> None:
        self.port = free_port()
        self.requests_in_flight = 0
        self.requests_in_flight_max = 0
        """The most requests that had or awaited a worker at once. A caller may reset it."""
        self._netns = netns
        self._lock = threading.Lock()
        self._running = ExitStack()

    def start(self, startup_s: float = STARTUP_S) -> None:
        """Start or restart the application, which returns 502 for the first ``startup_s``."""
        self.stop()
        ready_at = time.monotonic() + startup_s
        workers = threading.Semaphore(WORKER_COUNT)
        stopped = threading.Event()

        def render_page() -> str:
            if time.monotonic() < ready_at:
                return "502 Bad Gateway"
            self._count_requests(+1)
            with workers:
                was_stopped = stopped.wait(PAGE_S)
            self._count_requests(-1)
            return "502 Bad Gateway" if was_stopped else "200 OK"

        class Handler(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                with suppress(ConnectionError):  # The client gave up, or nginx was killed.
                    while self.rfile.readline().strip():
                        pass
                    response = _RESPONSE.format(status=render_page(), now=time.time())
                    self.wfile.write(response.encode())

        with self._netns.inside():
            listener = self._running.enter_context(_Listener((HOST, self.port), Handler))
        threading.Thread(target=listener.serve_forever, args=(0.1,), daemon=True).start()
        self._running.callback(listener.shutdown)
        self._running.callback(stopped.set)

    def stop(self) -> None:
        self._running.close()

    def _count_requests(self, change: int) -> None:
        with self._lock:
            self.requests_in_flight += change
            self.requests_in_flight_max = max(self.requests_in_flight_max, self.requests_in_flight)


class _Listener(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 4096
