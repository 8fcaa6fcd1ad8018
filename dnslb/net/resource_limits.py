"""How many files this process may have open, and how much freed memory it keeps."""

from __future__ import annotations

import contextlib
import ctypes
import resource

DESCRIPTORS_MAX = 80_000
"""Of which a quarter is for held connections: one for each endpoint."""

_M_MMAP_THRESHOLD, _M_ARENA_MAX = -3, -8
_RETURNED_BYTES_MIN = 512 * 1024


def raise_descriptor_limit() -> None:
    """Uses what the hard limit allows, up to `DESCRIPTORS_MAX`, as Go programs do. The usual soft
    limit of 1,024 is for programs that call select(2), which dnslb does not."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = DESCRIPTORS_MAX if hard == resource.RLIM_INFINITY else min(hard, DESCRIPTORS_MAX)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        with contextlib.suppress(ValueError, OSError):  # a sandbox may forbid it
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


def return_freed_memory() -> None:
    """By default, glibc keeps a heap for each thread, and raises the size from which it returns
    blocks to the system (mallopt(3)). That kept 50 MB after a first publication of 20,000
    endpoints. Other C libraries need and have no such settings."""
    if (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(_M_ARENA_MAX, 1)
        mallopt(_M_MMAP_THRESHOLD, _RETURNED_BYTES_MIN)
