"""``drain --wait`` shows on a terminal what it is waiting for."""

import threading
from typing import Any
from unittest.mock import Mock

import pytest

from dnslbctl.client import Unreached
from dnslbctl.command import drain_progress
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
    session = Mock(retry_client=lambda: Mock(get=get))
    with drain_progress.show_progress(session, {"192.0.2.2", "2001:db8::2"}):
        assert all_shown.wait(WAIT_TIMEOUT_S)
    assert capsys.readouterr().err.splitlines() == [nine, two]
