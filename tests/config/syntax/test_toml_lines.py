"""Finding the line of a TOML key, checked against known lines and against `tomllib`."""

import tomllib

import pytest
from hypothesis import given, strategies as st

from dnslb.config.syntax.errors import KeyPath
from dnslb.config.syntax.toml import locate_keys

DOCUMENT = '''\
# a = 0 is a comment
a = 1
b.c = """
d = 5 ""\\"
[x]"""
"e.f" = 'x # = [' # y = 3
g = [ # [z]
  1,
  [2, 3],

  { h = 4, i = [
    5 ] }, "]", 1979-05-27 07:32:00,
]

[t] # [u]
j = 1.5
"k\\u006c\\"" = {m.n = true}

[[v]]
o = 1
[[v]]
o = 2
[v.w]
p = 3
[ q . "r s" ]
u = \'\'\'
\'\'\'\'\'
v = 1
'''
LINES_BY_KEY_PATH: dict[KeyPath, int] = {
    ("a",): 2,
    ("b", "c"): 3,
    ("e.f",): 6,
    ("g",): 7,
    ("g", 0): 8,
    ("g", 1): 9,
    ("g", 1, 1): 9,
    ("g", 2): 11,
    ("g", 2, "h"): 11,
    ("g", 2, "i", 0): 12,
    ("g", 3): 12,
    ("g", 4): 12,
    ("t",): 15,
    ("t", "j"): 16,
    ("t", 'kl"', "m", "n"): 17,
    ("v", 0, "o"): 20,
    ("v", 1, "o"): 22,
    ("v", 1, "w", "p"): 24,
    ("q", "r s"): 25,
    ("q", "r s", "u"): 26,
    ("q", "r s", "v"): 28,
}


def key_paths(value: object, path: KeyPath = ()) -> list[KeyPath]:
    """Every key and index of a document as tomllib reads it."""
    if isinstance(value, dict):
        child_paths = [key_paths(child, (*path, key)) for key, child in value.items()]
    elif isinstance(value, list):
        child_paths = [key_paths(child, (*path, i)) for i, child in enumerate(value)]
    else:
        child_paths = []
    return [path, *(subpath for subpaths in child_paths for subpath in subpaths)]


def test_keys_are_located_at_their_lines() -> None:
    line_by_key = locate_keys(DOCUMENT)
    assert {path: line_by_key.get(path) for path in LINES_BY_KEY_PATH} == LINES_BY_KEY_PATH
    assert set(key_paths(tomllib.loads(DOCUMENT))) - set(line_by_key) == {()}


def test_keys_are_located_with_crlf_line_endings() -> None:
    line_by_key = locate_keys(DOCUMENT.replace("\n", "\r\n"))
    assert {path: line_by_key.get(path) for path in LINES_BY_KEY_PATH} == LINES_BY_KEY_PATH


def test_key_with_the_escapes_of_toml_1_1_is_located() -> None:
    assert locate_keys('a = 1\n"\\x41\\e" = 2') == {("a",): 1, ("A\x1b",): 2}


TOML_KEYS = st.one_of(
    st.text("abcXYZ019_-", min_size=1, max_size=4),
    st.text(max_size=5)
    .filter(lambda s: s.isprintable())
    .map(lambda s: '"' + s.replace("\\", "\\\\").replace('"', '\\"') + '"'),
)
TOML_SCALARS = st.sampled_from(
    [
        *(
            "1",
            "-1.5e3",
            "true",
            "inf",
            "0xff",
            "1979-05-27T07:32:00Z",
            "07:32:00",
            '""',
            "''",
            '"#["',
        ),
        *('"\\"=\\\\"', "'\\'", '"""a\n"b" = 1\n"""', "'''\n[x]\n'''", '"""\\\n  """', '""""""""'),
    ]
)
TOML_VALUES = st.recursive(
    TOML_SCALARS,
    lambda value_strategy: st.one_of(
        st.lists(value_strategy, max_size=3).map(lambda items: "[" + ", # ]\n".join(items) + "\n]"),
        st.lists(st.tuples(TOML_KEYS, value_strategy), max_size=3).map(
            lambda pairs: "{" + ", ".join(f"{k} = {v}" for k, v in pairs) + "}"
        ),
    ),
    max_leaves=6,
)
DOTTED_KEYS = st.lists(TOML_KEYS, min_size=1, max_size=3).map(".".join)
TOML_STATEMENTS = st.one_of(
    st.tuples(DOTTED_KEYS, TOML_VALUES).map(lambda pair: f"{pair[0]} = {pair[1]} # = ["),
    DOTTED_KEYS.map(lambda key: f"[{key}]"),
    DOTTED_KEYS.map(lambda key: f"[[ {key} ]]"),
    st.sampled_from(["", "# [comment]", "\t"]),
)


@pytest.mark.slow
@given(st.lists(TOML_STATEMENTS, max_size=8))
def test_every_key_has_the_line_of_its_statement(statements: list[str]) -> None:
    valid_statements: list[str] = []
    for statement in statements:
        # Only what TOML allows after the statements before it.
        try:
            tomllib.loads("\n".join([*valid_statements, statement]))
        except tomllib.TOMLDecodeError:
            continue
        valid_statements.append(statement)
    text = "\n".join(valid_statements)
    line_by_key = locate_keys(text)
    known_paths: set[KeyPath] = {()}
    line_offset = 0
    for i, statement in enumerate(valid_statements):
        now = set(key_paths(tomllib.loads("\n".join(valid_statements[: i + 1]))))
        line_count = statement.count("\n") + 1
        for path in now - known_paths:
            assert line_offset < line_by_key[path] <= line_offset + line_count, (text, path)
        known_paths |= now
        line_offset += line_count


@pytest.mark.slow
@given(st.text("[]{}=\"'.,# \nab\\", max_size=60))
def test_any_text_yields_line_numbers_within_range(text: str) -> None:
    assert all(1 <= line <= text.count("\n") + 1 for line in locate_keys(text).values())


@pytest.mark.slow
def test_pathological_quoting_is_scanned_without_hanging() -> None:
    for text in ('"' * 100_000, "a = " + '"""' + '"x' * 100_000, "'''" + "''x" * 100_000):
        assert set(locate_keys(text).values()) <= {1}
