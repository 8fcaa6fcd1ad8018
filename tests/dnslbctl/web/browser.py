"""Starts the installed Chromium, and opens pages that may report no error."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

CHROMIUM_FLAGS = (
    "--disable-gpu",
    "--disable-lcd-text",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)
PHONE = {"width": 390, "height": 844}
DESKTOP = {"width": 1440, "height": 900}


@contextmanager
def running_chromium() -> Iterator[Browser]:
    """Run Chromium. Playwright occupies this thread's asyncio loop until the block ends."""
    chromium = require_program("chromium")
    reason = "playwright not found: install the extra tests-browser, as tests/run --slow does"
    api = pytest.importorskip("playwright.sync_api", reason=reason)
    api.expect.set_options(timeout=WAIT_TIMEOUT_S * 1000)
    with (
        api.sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=chromium, args=CHROMIUM_FLAGS) as browser,
    ):
        yield browser


@contextmanager
def new_page(browser: Browser, **options: Any) -> Iterator[Page]:
    """Yield a page. It fails on script errors, policy violations and requests to other hosts."""
    problems: list[str] = []

    def check_message(message: Any) -> None:
        if "Content Security Policy" in message.text:
            problems.append(message.text)

    def check_request(request: Any) -> None:
        if not request.url.startswith(("http://127.0.0.1:", "data:", "file:")):
            problems.append(request.url)

    with browser.new_context(**{"viewport": DESKTOP} | options) as context:
        context.set_default_timeout(WAIT_TIMEOUT_S * 1000)
        page = context.new_page()
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("console", check_message)
        page.on("request", check_request)
        yield page
    assert problems == []
