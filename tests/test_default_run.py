"""Which tests the default run has, and that a named directory runs whole."""

import re
import tomllib

import pytest

from tests.inner_pytest import ROOT, run_inner_pytest

pytestmark = pytest.mark.slow

MODULES = {
    "test_mixed.py": "def test_new(): ...\n"
    "@pytest.mark.slow\ndef test_slow(): ...\n"
    "@pytest.mark.long\ndef test_long(): ...\n",
    "test_daemon.py": "pytestmark = pytest.mark.slow\n"
    "def test_rare(): ...\n"
    "@pytest.mark.smoke\ndef test_smoke(): ...\n",
    "test_heavy.py": "pytestmark = pytest.mark.slow\nopen('imported', 'w').close()\n"
    "def test_heavy(): ...\n",
}


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [([], {"new", "smoke"}), (["tests"], {"new", "smoke", "slow", "rare", "heavy"})],
)
def test_slow_tests_run_only_if_their_directory_is_named(tmp_path, arguments, expected):
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]
    selection = settings["addopts"][settings["addopts"].index("-m") + 1]
    (tmp_path / "tests").mkdir()
    for name, source in MODULES.items():
        (tmp_path / "tests" / name).write_text(f"import pytest\n{source}")
    result = run_inner_pytest(
        tmp_path, "-p", "tests.default_run", "-m", selection, "-v", *arguments
    )
    assert set(re.findall(r"::test_(\w+) PASSED", result.stdout)) == expected
    assert (tmp_path / "imported").exists() == ("heavy" in expected)
