"""``drain --wait`` shows on a terminal what it is waiting for."""

import threading
from typing import Any
from unittest.mock import Mock

import pytest

from dnslbctl.client import Unreached
from dnslbctl.command import drain_progress
from dnslbctl.text import streams
from tests.patience import WAIT_TIMEOUT_S


def waiting(sentence: str, cached_seconds: int | None = None) -> dict[str, Any]:
    return {"state": "waiting", "cached_seconds": cached_seconds, "sentence": sentence}


def test_each_new_reason_of_the_drained_server_is_printed_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    nine, two = (f"do not stop yet: {count} names still to check on web1" for count in (9, 2))
    responses: list[Any] = [
        {"192.0.2.2": waiting(nine), "2001:db8::2": waiting(nine), "192.0.2.3": waiting("other")},
        Unreached("the daemon is restarting"),
        {"192.0.2.2": waiting(nine)},
        {"192.0.2.2": waiting(two)},
        {"192.0.2.2": waiting("safe to stop in 5s", 5)},
    ]
    all_shown = threading.Event()

    def get(path: str) -> Mock:
        if not responses:
            all_shown.set()
            return Mock(value={})
        if isinstance(response := responses.pop(0), Exception):
            raise response
        return Mock(value=response)

    monkeypatch.setattr(drain_progress, "POLL_S", 0.001)
    monkeypatch.setattr(drain_progress, "TICK_S", WAIT_TIMEOUT_S)
    session = Mock(retry_client=lambda: Mock(get=get))
    with drain_progress.show_progress(session, {"192.0.2.2", "2001:db8::2"}):
        assert all_shown.wait(WAIT_TIMEOUT_S)
    assert capsys.readouterr().err.splitlines() == [nine, two]


def test_countdown_falls_between_two_polls_and_is_erased_at_the_end(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    advice = {"192.0.2.2": waiting("", 3), "2001:db8::2": waiting("", 2), "::1": waiting("", 99)}
    responses = [Mock(value=advice)]
    clock = Mock(monotonic=Mock(return_value=0.0))
    texts: list[str] = []
    has_reached_zero = threading.Event()

    def get(path: str) -> Mock:
        if not responses:
            raise Unreached("the daemon is restarting")
        return responses.pop()

    def show(text: str) -> None:
        if text:
            texts.append(text)
            clock.monotonic.return_value += 1
        elif texts:
            has_reached_zero.set()

    monkeypatch.setattr(drain_progress, "TICK_S", 0.001)
    monkeypatch.setattr("dnslbctl.client.time", clock)
    monkeypatch.setattr(streams.transient_line, "show", show)
    session = Mock(retry_client=lambda: Mock(get=get))
    with drain_progress.show_progress(session, {"192.0.2.2", "2001:db8::2"}):
        assert has_reached_zero.wait(WAIT_TIMEOUT_S)
    assert texts == [f"cached responses expire in {seconds}s" for seconds in (3, 2, 1)]


def test_no_countdown_while_one_address_may_still_be_in_dns() -> None:
    advice: Any = {"192.0.2.2": waiting("", 30), "2001:db8::2": waiting("do not stop yet")}
    assert drain_progress.cached_seconds(advice, advice.keys()) == 0


def test_countdown_is_erased_before_the_reply(capsys: pytest.CaptureFixture[str]) -> None:
    streams.transient_line.show("10s")
    streams.transient_line.show("9s")
    streams.print_lines(["safe to stop"])
    assert capsys.readouterr() == ("safe to stop\n", "\r10s\r\r9s \r\r  \r")
