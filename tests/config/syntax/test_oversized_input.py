"""Huge keys and values are refused with little work, and with a short error."""

import tracemalloc

import pytest

from dnslb.config.syntax.toml import (
    CONTAINERS_MAX,
    KEY_PARTS_MAX,
    TomlDocument,
    locate_keys,
    parse_document,
)


@pytest.mark.parametrize("line", ["KEY = 1", "[KEY]", "[[KEY]]", "x = { KEY = 1 }", "KEY"])
@pytest.mark.parametrize("part", ["a", ' "a" '])
def test_key_with_too_many_parts_is_refused_before_parsing(loader, line, part):
    key = ".".join([part] * (KEY_PARTS_MAX + 1))
    [problem] = loader.problems("\n" + line.replace("KEY", key))
    assert problem.startswith("dnslb.toml:2: a key or unquoted value has more than")


@pytest.mark.parametrize("line", ["k.a.a.a.a = 1", "[k.a.a.a]", "k = [[], {}, []]"])
def test_file_with_too_many_tables_is_refused_before_parsing(loader, line):
    # Parsing would fail at the second line, which repeats the first.
    [problem] = loader.problems(f"{line}\n" * (CONTAINERS_MAX // 4 + 1))
    assert problem.startswith("dnslb.toml: has more than 200000 tables and lists")


@pytest.mark.slow
@pytest.mark.parametrize("header", ["", "[guard]", "[lb]", '[lb."a.example"]', "[servers.web]"])
def test_loading_stops_at_the_limit_of_errors(loader, header):
    problems = loader.problems("\n".join([header, *(f"k{i} = 1" for i in range(5000))]))
    assert problems[-1] == "stopped after 1000 errors; fix these to see the rest"


@pytest.mark.parametrize(
    "text",
    ["# DOTS", "x = [DOTS]", r'x = "\"DOTS"', r"x = ['\', 'DOTS']", 'x = """\\"""\nDOTS"""'],
)
def test_dots_outside_keys_are_not_limited(text):
    dots = "1.5," if text == "x = [DOTS]" else "a."
    assert isinstance(parse_document("f", text.replace("DOTS", dots * 1000)), TomlDocument)


@pytest.mark.parametrize("quote", ['"', '"""', "'''"])
@pytest.mark.parametrize("content", ["ab", r"\"", r"\n"])
def test_locating_a_long_string_takes_little_memory(quote, content):
    text = f"a = {quote}{content * 50_000}{quote}\nb = 1"
    tracemalloc.start()
    try:
        assert locate_keys(text) == {("a",): 1, ("b",): 2}
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 10 * len(text)


@pytest.mark.parametrize(
    ("start", "filler"), [("", "a"), ("", "192.0.2.1 "), ("tcp://{web}/", "a"), ("web/", "a")]
)
def test_error_does_not_quote_a_long_endpoint(loader, start, filler):
    servers = '[servers.web]\nweb1 = ["192.0.2.1"]\n'
    [problem] = loader.problems(f'{servers}[lb]\n"a.example" = ["{start}{filler * 3000}"]')
    assert problem.endswith("must not exceed 2048 characters")
