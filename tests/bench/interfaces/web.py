"""Measures `dnslbctl web`, without visitors and with many open pages."""

import gzip
import subprocess
import threading
from contextlib import ExitStack, closing
from http.client import HTTPConnection

from dnslbctl.web.html.operator_page import REFRESH_S
from dnslbctl.web.options import DEFAULT_HOST, DEFAULT_PORT
from tests.bench.interfaces.installation import WAIT_S_MAX, Installation
from tests.bench.interfaces.meter import Meter
from tests.bench.interfaces.trial import Trial
from tests.bench.side_by_side.programs import cpu_s

PAGE_COUNT = 50
IDLE_S_MAX = 20.0


class WebProcess:
    """A `dnslbctl web` that runs from `start` until ``stack`` is closed."""

    def __init__(self, stack: ExitStack, site: Installation) -> None:
        self._stack = stack
        self._site = site
        self._pid: int | None = None

    def start(self) -> None:
        """Start the process, and wait until its page has the uptime bars."""
        process = self._site.spawn(["dnslbctl", "web"], stdout=subprocess.PIPE)
        self._pid = process.pid
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        if not process.stdout.readline():
            raise SystemExit(f"dnslbctl web exited with {process.wait()}")
        connection = self._connect()
        self._site.wait_until(lambda: b'class="bar"' in gzip.decompress(_get(connection)), 0.5)

    def open_pages(self) -> None:
        """Request the page over one connection for each visitor, as often as its script does."""
        connections = [self._connect() for _ in range(PAGE_COUNT)]
        is_closed = threading.Event()

        def refresh_in_turn() -> None:
            while True:
                for connection in connections:
                    if is_closed.wait(REFRESH_S / PAGE_COUNT):
                        return
                    _get(connection)

        visitors = threading.Thread(target=refresh_in_turn)
        visitors.start()
        self._stack.callback(visitors.join)
        self._stack.callback(is_closed.set)

    def _connect(self) -> HTTPConnection:
        connection = HTTPConnection(DEFAULT_HOST, DEFAULT_PORT, timeout=WAIT_S_MAX)
        self._stack.enter_context(closing(connection)).connect()
        connection.auto_open = False  # Another thread would connect outside the namespace.
        return connection

    def cpu_s(self) -> float:
        return 0.0 if self._pid is None else cpu_s(self._pid)


def _get(connection: HTTPConnection) -> bytes:
    connection.request("GET", "/", headers={"Accept-Encoding": "gzip"})
    return connection.getresponse().read()


def measure_web(trial: Trial) -> None:
    trial.run("dnslbctl web --help")  # Raises `Unsupported` in a release without the command.
    duration_s = min(trial.idle_s, IDLE_S_MAX)
    with ExitStack() as stack:
        web = WebProcess(stack, trial.site)
        meter = Meter(web.cpu_s, trial.site.daemon_cpu_s, trial.meter.idle_rate)
        trial.record("web: start", meter.measure(web.start))
        trial.record("web: an idle second", meter.measure_rate(duration_s))
        web.open_pages()
        trial.record(f"web: a second with {PAGE_COUNT} open pages", meter.measure_rate(duration_s))
