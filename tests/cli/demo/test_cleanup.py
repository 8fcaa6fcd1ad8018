"""The demo leaves nothing behind."""

import contextlib
import threading
from pathlib import Path

from dnslb.cli.demo.main import temporary_directory


def create_files_until_stopped(journal_dir: Path, stop_event: threading.Event) -> None:
    file_count = 0
    while not stop_event.is_set():
        file_count += 1
        with contextlib.suppress(FileNotFoundError):
            (journal_dir / str(file_count)).touch()


def test_directory_is_removed_even_while_a_thread_writes_to_it() -> None:
    stop_event = threading.Event()
    with temporary_directory() as directory:
        journal_dir = directory / "journal"
        journal_dir.mkdir()
        thread = threading.Thread(target=create_files_until_stopped, args=(journal_dir, stop_event))
        thread.start()
        timer = threading.Timer(0.1, stop_event.set)
        timer.start()
    thread.join()
    timer.join()
    assert not directory.exists()
