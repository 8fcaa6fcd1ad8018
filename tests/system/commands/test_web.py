"""Both pages of `dnslbctl web` in Chromium, through a failover, an outage and a lost daemon."""

import signal
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.dnslbctl.web.browser import new_page, running_chromium
from tests.system.daemons import Process
from tests.system.harness import DaemonHarness

pytestmark = pytest.mark.slow

NAME = "www.example.org"
ROW = f'[id="name-{NAME}"]'


def start_web(stack: ExitStack, daemon: DaemonHarness, output: Path, *arguments: str) -> Process:
    with output.open("wb") as file:
        options = ("--socket", str(daemon.socket), "web", *arguments)
        process = Process(*options, program="dnslbctl", stderr=file)
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process


def file_has(path: Path, text: str) -> Callable[[], bool]:
    return lambda: path.exists() and text in path.read_text()


def test_pages_follow_a_failover_and_show_that_they_are_stale(tmp_path: Path) -> None:
    public_file, log = tmp_path / "index.html", tmp_path / "web.log"
    with ExitStack() as stack:
        page = stack.enter_context(new_page(stack.enter_context(running_chromium())))
        daemon = stack.enter_context(closing(DaemonHarness(tmp_path)))
        (tmp_path / "log").touch()
        web = start_web(stack, daemon, log, "--listen", "0")
        public_options = ("--public", NAME, "--to", str(public_file))
        public = start_web(stack, daemon, tmp_path / "public.log", *public_options)

        # Both wait for a daemon that has not started yet.
        daemon.wait(file_has(log, "/\n"))
        page.clock.install()
        page.goto(log.read_text().split()[-1])
        assert "does not exist; is dnslb running?" in page.inner_text("#stale")
        daemon.wait(file_has(public_file, "<title>STALE"))
        daemon.start()
        daemon.wait_octets("1", "2")

        def wait_for_page(selector: str) -> None:
            def is_shown() -> bool:
                page.clock.fast_forward(5000)
                return page.is_visible(selector)

            daemon.wait(is_shown)

        wait_for_page(f"#page:not(.stale) {ROW}[data-state=healthy] .bar")
        daemon.wait(file_has(public_file, "<title>All services operational"))

        daemon.endpoints[1].down()
        wait_for_page(f"{ROW}[data-state=degraded] .servers:text-is('192.0.2.1')")
        assert "connection refused" in page.text_content("#servers tbody tr:has-text('192.0.2.2')")

        daemon.endpoints[0].down()
        wait_for_page(f"{ROW}[data-state=down] .bar[data-days$=d]")

        def tip_has_cause() -> bool:
            """The day's color changes at once, and its outages arrive with a later refresh."""
            page.clock.fast_forward(5000)
            page.locator(f"{ROW} .bar").blur()
            page.focus(f"{ROW} .bar")
            return "connection refused" in page.inner_text("#tip")

        daemon.wait(tip_has_cause)
        daemon.wait(file_has(public_file, "<title>Outage"))

        daemon.stop(signal.SIGKILL)
        wait_for_page("#stale:has-text('daemon')")
        daemon.wait(file_has(public_file, "<title>STALE"))
        assert not page.is_visible("#headline")

        daemon.endpoints[0].up()
        daemon.start()
        wait_for_page(f"#page:not(.stale) {ROW}[data-state=degraded]")
        daemon.wait(file_has(public_file, "<title>All services operational"))

        for process in (web, public):
            process.terminate()
            assert process.wait() == 0
        wait_for_page("#stale:has-text('is dnslbctl web running')")
        assert "<title>STALE" in public_file.read_text()
        assert "192.0.2." not in public_file.read_text()
        assert "Traceback" not in log.read_text()
