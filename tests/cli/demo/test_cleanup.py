"""The demo leaves nothing behind."""

from __future__ import annotations

import contextlib
import threading
from pathlib import Path

from dnslb.cli.demo.main import temporary_directory


def write_on(journal: Path, ends: threading.Event) -> None:
    number = 0
    while not ends.is_set():
        number += 1
        with contextlib.suppress(FileNotFoundError):
            (journal / str(number)).touch()


def test_directory_is_removed_even_while_a_thread_writes_to_it() -> None:
    ends = threading.Event()
    with temporary_directory() as directory:
        journal = directory / "journal"
        journal.mkdir()
        thread = threading.Thread(target=write_on, args=(journal, ends))
        thread.start()
        timer = threading.Timer(0.1, ends.set)
        timer.start()
    thread.join()
    timer.join()
    assert not directory.exists()
