"""Measures the console on a pseudo-terminal."""

import os
import pty
import termios
import threading
from contextlib import ExitStack, suppress

from tests.bench.interfaces.installation import Installation
from tests.bench.interfaces.meter import Cost, Meter, average
from tests.bench.interfaces.trial import Trial
from tests.bench.side_by_side.programs import cpu_s

IDLE_S_MAX = 5.0
ESCAPE = "\x1b"
KEYS_BY_ROW = {
    "console: a cursor key": "jkjkjk",
    "console: switch between names and servers": "bb",
}
"""Keys that end where they began. A row has the average of its keys."""
SCREEN_KEY_BY_ROW = {
    "console: open the drain form": "d",
    "console: open the uptime": "u",
    "console: open the incidents": "i",
}


class Console:
    """A console that runs from `open` until ``stack`` is closed."""

    def __init__(self, stack: ExitStack, site: Installation) -> None:
        self._stack = stack
        self._site = site
        self._pid: int | None = None
        self._output = bytearray()
        self._keyboard, self._terminal = pty.openpty()
        stack.callback(os.close, self._keyboard)
        termios.tcsetwinsize(self._terminal, (45, 160))

    def open(self) -> None:
        """Start the console, and wait until it lists the servers."""
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), self._terminal)
        process = self._site.spawn(["dnslbctl"], start_new_session=True, **streams)
        os.close(self._terminal)
        self._pid = process.pid
        reader = threading.Thread(target=self._read_output)
        reader.start()
        self._stack.callback(reader.join)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)

        def lists_servers() -> bool:
            if process.poll() is not None:
                raise SystemExit(f"the console exited: {bytes(self._output[-2000:])!r}")
            return b"Quit" in self._output and (b"web3" in self._output or b"own0" in self._output)

        self._site.wait_until(lists_servers)

    def _read_output(self) -> None:
        with suppress(OSError):  # A terminal reports its end as an error.
            while chunk := os.read(self._keyboard, 65536):
                self._output += chunk

    def press(self, key: str) -> None:
        """Press a key, and wait until the console starts to redraw."""
        old_length = len(self._output)
        os.write(self._keyboard, key.encode())
        self._site.wait_until(lambda: len(self._output) > old_length, pause_s=0.01)

    def cpu_s(self) -> float:
        return 0.0 if self._pid is None else cpu_s(self._pid)


def measure_console(trial: Trial) -> None:
    with ExitStack() as stack:
        console = Console(stack, trial.site)
        meter = Meter(console.cpu_s, trial.site.daemon_cpu_s, trial.meter.idle_rate)

        def press(key: str) -> Cost:
            return meter.measure(lambda: console.press(key))

        trial.record("console: start", meter.measure(console.open))
        trial.record("console: an idle second", meter.calibrate(min(trial.idle_s, IDLE_S_MAX)))
        press("2")
        for row, keys in KEYS_BY_ROW.items():
            trial.record(row, average([press(key) for key in keys]))
        for row, key in SCREEN_KEY_BY_ROW.items():
            trial.record(row, press(key))
            press(ESCAPE)
