"""The splash screen that is shown until the console has started."""

import signal
import threading
from collections.abc import Iterator

import pytest

from dnslbctl.client import Client, Reply
from dnslbctl.splash import SplashScreen
from dnslbctl.text.output import Terminal
from tests.dnslbctl.daemon import Daemon
from tests.leaks import ProcessSnapshot
from tests.patience import WAIT_TIMEOUT_S, poll_attempts

TERMINAL = Terminal(width=80, colour=False, unicode=True)
ENTER_ALT_SCREEN, LEAVE_ALT_SCREEN = "\x1b[?1049h", "\x1b[?1049l"


@pytest.fixture(autouse=True)
def _restore_signal_handlers() -> Iterator[None]:
    handlers_by_signal = {
        signum: signal.getsignal(signum) for signum in (signal.SIGTERM, signal.SIGHUP)
    }
    yield
    for signum, handler in handlers_by_signal.items():
        signal.signal(signum, handler)


def test_splash_shows_status_and_restores_screen_if_console_does_not_start(
    daemon: Daemon, capsys: pytest.CaptureFixture[str]
) -> None:
    splash_screen = SplashScreen(Client(str(daemon.path), 10.0), TERMINAL)
    output = ""
    for is_time_left in poll_attempts():
        output += capsys.readouterr().out
        if "[ACTION REQUIRED]" in output:
            break
        assert is_time_left, output
    assert output.startswith(ENTER_ALT_SCREEN)
    splash_screen.restore_terminal()
    assert capsys.readouterr().out.endswith(LEAVE_ALT_SCREEN)


def test_response_that_arrives_after_the_console_starts_is_not_shown(
    daemon: Daemon, capsys: pytest.CaptureFixture[str]
) -> None:
    respond_event = threading.Event()

    class SlowClient(Client):
        def get(self, target: str) -> Reply:
            respond_event.wait()
            return super().get(target)

    snapshot = ProcessSnapshot()
    splash_screen = SplashScreen(SlowClient(str(daemon.path), 10.0), TERMINAL)
    splash_threads = snapshot.new_threads()
    splash_screen.stop_drawing()
    respond_event.set()
    assert splash_threads
    for thread in splash_threads:
        thread.join(WAIT_TIMEOUT_S)
        assert not thread.is_alive()
    assert capsys.readouterr().out == ""
