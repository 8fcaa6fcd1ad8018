"""Tunes the process's open file limit and memory allocator."""

import contextlib
import ctypes
import resource

DESCRIPTORS_MAX = 80_000
"""The open file limit to request.

A quarter of it is for the persistent connections that health checks keep open, one per endpoint.
"""

_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8
_MMAP_THRESHOLD_BYTES = 512 * 1024


def raise_descriptor_limit() -> None:
    """Raise the soft open file limit to the hard limit, up to `DESCRIPTORS_MAX`, as Go programs do.

    The usual soft limit of 1,024 protects programs that call select(2), which dnslb does not.
    """
    soft_limit, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    target_limit = DESCRIPTORS_MAX if hard == resource.RLIM_INFINITY else min(hard, DESCRIPTORS_MAX)
    if soft_limit != resource.RLIM_INFINITY and soft_limit < target_limit:
        with contextlib.suppress(ValueError, OSError):  # A sandbox may forbid raising the limit.
            resource.setrlimit(resource.RLIMIT_NOFILE, (target_limit, hard))


def configure_malloc() -> None:
    """Configure glibc's allocator to return freed memory to the system.

    By default, glibc keeps an arena per thread and keeps raising its mmap threshold (mallopt(3)),
    which retained 50 MB after first publishing 20,000 endpoints. Other C libraries neither have nor
    need these settings.
    """
    if (mallopt := getattr(ctypes.CDLL(None), "mallopt", None)) is not None:
        mallopt(_M_ARENA_MAX, 1)
        mallopt(_M_MMAP_THRESHOLD, _MMAP_THRESHOLD_BYTES)


def trim_heap() -> None:
    """Return the free pages within glibc's heap to the system; free(3) only shrinks its end."""
    if (malloc_trim := getattr(ctypes.CDLL(None), "malloc_trim", None)) is not None:
        malloc_trim(ctypes.c_size_t(0))
