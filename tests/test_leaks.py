"""A snapshot reports what a test leaks, whatever happens to the leftovers of earlier tests."""

import gc
import os
import select
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.leaks import ProcessSnapshot


@pytest.fixture
def _manual_garbage_collection() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


@pytest.mark.usefixtures("_manual_garbage_collection")
def test_collected_garbage_is_not_reported_and_hides_no_leak() -> None:
    epoll = select.epoll()
    garbage_fd = epoll.fileno()
    cycle: list[object] = [epoll]
    cycle.append(cycle)
    del epoll, cycle
    snapshot = ProcessSnapshot()
    assert os.path.lexists(f"/proc/self/fd/{garbage_fd}")
    gc.collect(0)
    assert not os.path.lexists(f"/proc/self/fd/{garbage_fd}")
    assert not snapshot.new_descriptors()
    with select.epoll() as leaked:
        assert snapshot.new_descriptors() == {leaked.fileno(): "anon_inode:[eventpoll]"}
    assert not snapshot.new_descriptors()


@pytest.mark.parametrize("open_file", [socket.socket, select.epoll])
def test_leak_with_the_number_of_an_old_descriptor_is_found(
    open_file: Callable[[], socket.socket | select.epoll],
) -> None:
    with closing(open_file()) as old:
        snapshot = ProcessSnapshot()
        with closing(open_file()) as leaked:
            os.dup2(leaked.fileno(), old.fileno(), inheritable=False)
        later_snapshot = ProcessSnapshot()
        assert list(snapshot.new_descriptors()) == [old.fileno()]
        assert not later_snapshot.new_descriptors()


def test_old_descriptors_are_not_reported_after_a_deletion_or_another_snapshot(
    tmp_path: Path,
) -> None:
    path = tmp_path / "old"
    with path.open("w"), select.epoll():
        snapshot = ProcessSnapshot()
        path.unlink()
        ProcessSnapshot()
        assert not snapshot.new_descriptors()


def test_old_thread_that_ends_is_not_reported_and_hides_no_leak() -> None:
    old_may_end = threading.Event()
    leaked_may_end = threading.Event()
    old = threading.Thread(target=old_may_end.wait, daemon=True)
    leaked = threading.Thread(target=leaked_may_end.wait, daemon=True)
    old.start()
    snapshot = ProcessSnapshot()
    old_may_end.set()
    old.join()
    assert not snapshot.new_threads()
    leaked.start()
    assert snapshot.new_threads() == {leaked}
    leaked_may_end.set()
    leaked.join()
