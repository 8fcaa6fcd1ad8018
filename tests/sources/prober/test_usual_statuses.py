"""The websites' usual status codes outlast a restart."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from dnslb.sources.prober import usual_statuses
from dnslb.sources.prober.usual_statuses import FILE_NAME, UsualStatusStore
from tests.patience import poll_attempts

KEY = "192.0.2.1:443 GET www.example.org/"


async def test_status_is_stored(tmp_path: Path) -> None:
    store = UsualStatusStore(tmp_path)
    store[KEY] = 404
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.run)
        for _ in poll_attempts():
            await trio.lowlevel.checkpoint()
            if (tmp_path / FILE_NAME).exists():
                break
        nursery.cancel_scope.cancel()
    assert UsualStatusStore(tmp_path).get(KEY, 0) == 404


def test_corrupt_file_is_reported_and_ignored(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / FILE_NAME).write_text("[")
    assert UsualStatusStore(tmp_path).get(KEY, 0) == 0
    assert f"{FILE_NAME} is corrupt" in caplog.text


def test_oldest_website_is_forgotten_at_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(usual_statuses, "WEBSITES_MAX", 2)
    store = UsualStatusStore()
    for key in "abc":
        store[key] = 200
    assert [store.get(key, 0) for key in "abc"] == [0, 200, 200]
