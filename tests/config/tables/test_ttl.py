"""The `ttl` of a load balancer, and its default at the top of the file."""

from pathlib import Path

import pytest

from dnslb.config.load import load_config
from dnslb.config.syntax.errors import ConfigProblems
from tests.config.loading import MINIMAL_ARGV

LBS_TOML = """
[lb]
"a.example.org" = ["tcp://192.0.2.1:80"]
"b.example.org" = { endpoints = ["tcp://192.0.2.1:80"], ttl = "2m" }
"""


def load_ttls(directory: Path, text: str, *flags: str, **environ: str) -> list[int | None]:
    """Return the TTL of each load balancer; None where an existing record keeps its own."""
    (directory / "dnslb.toml").write_text(text)
    config = load_config([*MINIMAL_ARGV, "-cfg", str(directory / "dnslb.toml"), *flags], environ)
    return [None if lb.policy.keeps_ttl else lb.policy.ttl for lb in config.loadbalancers]


@pytest.mark.parametrize(
    ("ttl_literal", "expected_ttl_s"),
    [("30", 30), ('"30s"', 30), ('"1.1h"', 3960), ('"24h"', 86400)],
)
def test_top_level_ttl_applies_to_names_without_their_own(
    tmp_path: Path, ttl_literal: str, expected_ttl_s: int
) -> None:
    assert load_ttls(tmp_path, f"ttl = {ttl_literal}\n{LBS_TOML}") == [expected_ttl_s, 120]


def test_top_level_ttl_applies_to_names_from_the_command_line(tmp_path: Path) -> None:
    assert load_ttls(tmp_path, "ttl = 30\n", "-lb", "c.example.org=tcp://192.0.2.1:80") == [30]


def test_ttl_is_neither_a_variable_nor_a_flag(tmp_path: Path) -> None:
    assert load_ttls(tmp_path, LBS_TOML, TTL="5") == [None, 120]
    with pytest.raises(ConfigProblems, match="-ttl"):
        load_ttls(tmp_path, LBS_TOML, "-ttl", "5")


@pytest.mark.parametrize(
    "ttl_literal", ["0", "-1", "1.5", '"1500ms"', '"25h"', '"soon"', "true", "[1]"]
)
def test_invalid_top_level_ttl_is_one_error(tmp_path: Path, ttl_literal: str) -> None:
    with pytest.raises(ConfigProblems) as exc_info:
        load_ttls(tmp_path, f"ttl = {ttl_literal}\n{LBS_TOML}")
    (problem,) = exc_info.value.problems
    assert "dnslb.toml:1: ttl: expected whole seconds from 1 to 86400" in str(problem)
