"""The websites' usual status codes outlast a restart."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from dnslb.sources.prober import website_store
from dnslb.sources.prober.website_store import STATUSES_FILE_NAME, open_usual_statuses
from tests.patience import poll_attempts

KEY = "192.0.2.1:443 GET www.example.org/"


async def test_status_is_stored(tmp_path: Path) -> None:
    store = open_usual_statuses(tmp_path)
    store[KEY] = 404
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.run)
        for _ in poll_attempts():
            await trio.lowlevel.checkpoint()
            if (tmp_path / STATUSES_FILE_NAME).exists():
                break
        nursery.cancel_scope.cancel()
    assert open_usual_statuses(tmp_path).get(KEY) == 404


def test_corrupt_file_is_reported_and_ignored(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / STATUSES_FILE_NAME).write_text("[")
    assert open_usual_statuses(tmp_path).get(KEY) is None
    assert f"{STATUSES_FILE_NAME} is corrupt" in caplog.text


def test_oldest_website_is_forgotten_at_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(website_store, "WEBSITES_MAX", 2)
    store = open_usual_statuses(None)
    for key in "abc":
        store[key] = 200
    assert [store.get(key) for key in "abc"] == [None, 200, 200]
