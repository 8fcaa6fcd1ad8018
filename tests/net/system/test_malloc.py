"""Freed memory returns to the system."""

import platform
import subprocess
import sys

import pytest

# The last block stays allocated, so that the 50 MB before it are a hole in the heap.
FREE_MEMORY_SCRIPT = """
import pathlib, resource
from dnslb.net.system.fd_limit_and_malloc import trim_heap

def resident_bytes():
    return int(pathlib.Path("/proc/self/statm").read_text().split()[1]) * resource.getpagesize()

blocks = [bytes([i % 256]) * 10_000 for i in range(5000)]
del blocks[:-1]
untrimmed_bytes = resident_bytes()
trim_heap()
print(untrimmed_bytes - resident_bytes())
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has malloc_trim")
def test_trimming_releases_holes_in_the_heap() -> None:
    assert int(subprocess.check_output([sys.executable, "-c", FREE_MEMORY_SCRIPT])) > 40_000_000
