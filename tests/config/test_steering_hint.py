"""`dnslb check` points to the guide when a configuration asks for weights or geographic routing."""

from pathlib import Path

import pytest

from tests.repository import ROOT
from tests.system import daemons

GUIDE_PATH = "docs/guides/weights-and-geo.md"


@pytest.mark.slow
@pytest.mark.parametrize("steering_key", ["weight", "geo", "region"])
def test_steering_key_is_an_error_that_names_the_guide(tmp_path: Path, steering_key: str) -> None:
    (config := tmp_path / "dnslb.toml").write_text(f"""\
election = "singleton"
{steering_key} = 1
[lb."a.example.org"]
endpoints = [{{ address = "127.0.0.1", {steering_key} = 3 }}]
[lb."b.example.org"]
endpoints = ["127.0.0.1"]
{steering_key} = {{ eu = 1 }}
""")
    check_result = daemons.run("check", "--offline", "--config", str(config))
    assert check_result.returncode == 1
    assert (check_result.stdout + check_result.stderr).count(GUIDE_PATH) == 3, check_result
    assert (ROOT / GUIDE_PATH).exists()
