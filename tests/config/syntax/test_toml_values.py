"""A formatted TOML value fits on one line, and reads back unchanged."""

import tomllib

import pytest

from dnslb.config.syntax.toml_values import toml_value
from dnslb.errors import InvalidValue


@pytest.mark.parametrize(
    "value",
    [
        "/srv/\U0001f310",
        'a"b\\c\r\n\x7f',
        "",
        True,
        7,
        0.5,
        [],
        ["a", ["b"]],
        {},
        {"a.b": {"c": 1}},
    ],
)
def test_value_reads_back_unchanged(value: object) -> None:
    text = toml_value(value)
    assert "\n" not in text
    assert tomllib.loads(f"key = {text}") == {"key": value}


def test_file_name_that_is_not_utf8_is_refused() -> None:
    with pytest.raises(InvalidValue, match="not valid UTF-8"):
        toml_value(["/srv/\udcff"])
