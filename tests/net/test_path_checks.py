"""A path that cannot be examined is not reported as missing, with any Python version."""

import re

import pytest

from dnslb.net.system.path_checks import exists, is_dir, is_file
from tests import repository

PATH_CHECKS = (exists, is_file, is_dir)


def test_files_directories_and_missing_paths_are_distinguished(tmp_path):
    (tmp_path / "file").touch(0)
    (tmp_path / "loop").symlink_to("loop")
    assert [check(tmp_path / "file") for check in PATH_CHECKS] == [True, True, False]
    assert [check(tmp_path) for check in PATH_CHECKS] == [True, False, True]
    for name in ("missing", "file/child", "loop", "null\0"):
        assert not any(check(tmp_path / name) for check in PATH_CHECKS)


@pytest.mark.parametrize("check", PATH_CHECKS)
def test_other_errors_are_raised(tmp_path, check):
    with pytest.raises(OSError, match="too long"):
        check(tmp_path / ("a" * 300))


@pytest.mark.slow
def test_source_does_not_use_the_pathlib_methods():
    # An `entry` is an `os.DirEntry`, whose methods do raise.
    method_call_pattern = re.compile(r"(?<!\bentry)\.(exists|is_file|is_dir)\(\)")
    sources = list(repository.sources("dnslb/*.py"))
    assert sources
    assert [source.path for source in sources if method_call_pattern.search(source.text)] == []
