"""Raising the limit of open files, tested in a separate process."""

from __future__ import annotations

import subprocess
import sys

import pytest

SHOW = """
import resource, sys
from dnslb.net.system.fd_limit_and_malloc import raise_descriptor_limit
resource.setrlimit(resource.RLIMIT_NOFILE, (int(sys.argv[1]), int(sys.argv[2])))
raise_descriptor_limit()
print(*resource.getrlimit(resource.RLIMIT_NOFILE))
"""


@pytest.mark.parametrize(("soft", "hard", "raised"), [(256, 1000, 1000), (900, 900, 900)])
def test_open_file_limit_is_raised_as_far_as_hard_limit_allows(
    soft: int, hard: int, raised: int
) -> None:
    command = [sys.executable, "-c", SHOW, str(soft), str(hard)]
    shown = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert shown.split() == [str(raised), str(hard)]
