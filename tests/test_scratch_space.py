"""Only the tests that failed keep their files."""

import pytest

from tests.inner_pytest import run_inner_pytest

pytestmark = pytest.mark.slow

MODULE = """
import pytest

@pytest.fixture
def server(tmp_path, request):
    (tmp_path / "data").mkdir()
    yield
    (tmp_path / "data" / request.node.callspec.id).touch()
    assert request.node.callspec.id != "teardown"

@pytest.mark.parametrize("failure", ["none", "call", "teardown"])
def test_with_a_name_that_pytest_has_to_shorten(server, failure):
    assert failure != "call"
"""


def test_files_stay_only_after_a_failure_and_no_directory_is_reused(tmp_path):
    (tmp_path / "test_inner.py").write_text(MODULE)
    base = tmp_path / "base"
    result = run_inner_pytest(tmp_path, "-p", "tests.scratch_space", f"--basetemp={base}")
    assert "1 failed, 2 passed, 1 error" in result.stdout
    directories = sorted(path for path in base.iterdir() if not path.is_symlink())
    files = [[path.name for path in directory.glob("data/*")] for directory in directories]
    assert files == [[], ["call"], ["teardown"]]
    assert not any(directories[0].iterdir())
