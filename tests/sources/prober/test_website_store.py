"""What is known about each website outlasts a restart."""

from pathlib import Path

import pytest
import trio

from dnslb.sources.prober import website_store
from dnslb.sources.prober.website_store import (
    STATUSES_FILE_NAME,
    WORKING_FILE_NAME,
    open_working_websites,
    read_former_statuses,
)
from tests.patience import poll_attempts

KEY = "192.0.2.1:443 GET www.example.org/"


async def test_working_website_is_stored(tmp_path: Path) -> None:
    store = open_working_websites(tmp_path)
    store[KEY] = True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.run)
        for _ in poll_attempts():
            await trio.lowlevel.checkpoint()
            if (tmp_path / WORKING_FILE_NAME).exists():
                break
        nursery.cancel_scope.cancel()
    assert open_working_websites(tmp_path).get(KEY) is True


def test_statuses_of_an_earlier_release_are_read(tmp_path: Path) -> None:
    (tmp_path / STATUSES_FILE_NAME).write_text(f'{{"{KEY}":429,"other":-1}}')
    assert read_former_statuses(tmp_path) == {KEY: 429, "other": -1}


def test_corrupt_file_is_reported_and_ignored(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / STATUSES_FILE_NAME).write_text("[")
    assert read_former_statuses(tmp_path) == {}
    assert f"{STATUSES_FILE_NAME} is corrupt" in caplog.text


def test_oldest_website_is_forgotten_at_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(website_store, "WEBSITES_MAX", 2)
    store = open_working_websites(None)
    for key in "abc":
        store[key] = True
    assert [store.get(key) for key in "abc"] == [None, True, True]
