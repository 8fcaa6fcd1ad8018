"""Finds the descriptors and threads that a test has added to its process.

Earlier tests of the same process leave garbage and threads, which may release a descriptor or end
at any time. Comparing counts or descriptor numbers would then fail a correct test, or hide a leak.
"""

import fcntl
import itertools
import os
import signal
import threading
from dataclasses import dataclass, field

# All epoll sets, eventfds and the like share one inode, so a snapshot tags them. The tag is the
# signal for O_ASYNC, which belongs to the open file, starts as 0 and has no effect without O_ASYNC.
_TAGS = itertools.cycle(range(signal.SIGRTMIN, signal.SIGRTMAX))


@dataclass(frozen=True)
class _Descriptor:
    number: int
    target: str = field(compare=False)  # It changes when the file is renamed or deleted.
    device: int
    inode: int
    tag: int


class ProcessSnapshot:
    """The descriptors and threads that exist when it is created.

    A named file that is closed and opened again under the same number does not count as new.
    """

    def __init__(self) -> None:
        self._descriptors = _open_descriptors(new_tag=next(_TAGS))
        self._threads = set(threading.enumerate())

    def new_descriptors(self) -> dict[int, str]:
        """Return the descriptors that were opened since and are still open, with their targets."""
        return {new.number: new.target for new in _open_descriptors() - self._descriptors}

    def new_threads(self) -> set[threading.Thread]:
        """Return the threads that were started since and are still running."""
        return set(threading.enumerate()) - self._threads


def _open_descriptors(new_tag: int = 0) -> set[_Descriptor]:
    """Return the open descriptors, after giving ``new_tag`` to anonymous ones without a tag."""
    descriptors = set()
    for number in map(int, os.listdir("/proc/self/fd")):
        try:
            target = os.readlink(f"/proc/self/fd/{number}")
            status = os.fstat(number)
            tag = _ensure_tag(number, new_tag) if target.startswith("anon_inode:") else 0
        except OSError:
            continue  # Closed since the listing, as the listing's own descriptor always is.
        descriptors.add(_Descriptor(number, target, status.st_dev, status.st_ino, tag))
    return descriptors


def _ensure_tag(number: int, new_tag: int) -> int:
    if not fcntl.fcntl(number, fcntl.F_GETSIG):
        fcntl.fcntl(number, fcntl.F_SETSIG, new_tag)
    return fcntl.fcntl(number, fcntl.F_GETSIG)
