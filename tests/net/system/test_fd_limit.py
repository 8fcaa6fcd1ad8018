"""Raising the limit of open files, tested in a separate process."""

import subprocess
import sys

import pytest

PRINT_LIMITS_SCRIPT = """
import resource, sys
from dnslb.net.system.fd_limit_and_malloc import raise_descriptor_limit
resource.setrlimit(resource.RLIMIT_NOFILE, (int(sys.argv[1]), int(sys.argv[2])))
raise_descriptor_limit()
print(*resource.getrlimit(resource.RLIMIT_NOFILE))
"""


@pytest.mark.parametrize(
    ("soft_limit", "hard_limit", "expected_limit"), [(256, 1000, 1000), (900, 900, 900)]
)
def test_open_file_limit_is_raised_as_far_as_hard_limit_allows(
    soft_limit: int, hard_limit: int, expected_limit: int
) -> None:
    command = [sys.executable, "-c", PRINT_LIMITS_SCRIPT, str(soft_limit), str(hard_limit)]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert output.split() == [str(expected_limit), str(hard_limit)]
