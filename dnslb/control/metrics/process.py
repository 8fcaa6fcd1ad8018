"""Reads the values of the standard Prometheus process metrics. Unavailable values are None."""

import os
import resource

_UNLIMITED = float(2**64 - 1)
"""The value that Prometheus's Go client reports for an unlimited resource."""


def cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


def open_file_count() -> float | None:
    try:
        return len(os.listdir("/proc/self/fd")) - 1  # exclude the listing's own descriptor
    except OSError:
        return None


def files_max() -> float:
    return _soft_limit(resource.RLIMIT_NOFILE)


def memory_bytes(*, resident_only: bool) -> float | None:
    """Return the process's resident memory if ``resident_only``, otherwise its virtual memory."""
    try:
        with open("/proc/self/statm", "rb") as file:
            page_counts = file.read().split()
        return int(page_counts[resident_only]) * resource.getpagesize()
    except OSError, ValueError, IndexError:
        return None


def memory_bytes_max() -> float:
    return _soft_limit(resource.RLIMIT_AS)


def _soft_limit(resource_id: int) -> float:
    soft_limit, _ = resource.getrlimit(resource_id)
    return _UNLIMITED if soft_limit == resource.RLIM_INFINITY else soft_limit
