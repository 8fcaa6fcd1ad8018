"""Any input yields a `Config` or a list of error messages that contain no secret."""

import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from dnslb.config.config import FLAGS, FLAGS_BY_NAME, FLAGS_BY_TOML_KEY, TABLES, Config
from dnslb.config.load import load_config
from dnslb.config.syntax.errors import ConfigProblems, format_key_path
from dnslb.config.syntax.flag_types import Flag
from dnslb.config.tables.table_keys import ALL_LB_KEYS
from tests.config.loading import MINIMAL_ARGV

pytestmark = pytest.mark.slow

SECRET = "hunter2secret"
INVALID_ENV_REFERENCE = f"env:{SECRET} "
URL_WITH_PASSWORD = f"http://me:{SECRET}@192.0.2.1:1"
DIRECTORY = Path(tempfile.gettempdir())


def load_and_check(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> Config | None:
    """Load a configuration, and check that a `Config` is usable or that the errors are
    well-formed.
    """
    config: Config | None = None
    try:
        config = load_config(argv, environ or {})
        config.to_settings()
        messages = [repr(config), *config.warnings]
    except ConfigProblems as error:
        messages = [str(error.problems[0]), *map(str, error.problems), *error.warnings]
    for message in messages:
        assert message
        assert message.isprintable(), message
        assert SECRET not in message
    return config


def load_and_check_file(content: bytes, argv: Sequence[str] = MINIMAL_ARGV) -> None:
    with tempfile.NamedTemporaryFile(suffix=".toml") as file:
        file.write(content)
        file.flush()
        load_and_check(["-cfg", file.name, *argv])


SAMPLE_TEXTS = st.sampled_from(
    [
        *("", "0", "1", "-1", "50%", "1h", "none", "keep", "on", "off", "true", "::1", "[::1]:1"),
        *("192.0.2.1", "192.0.2.1:80", "tcp://192.0.2.1:80", "http://[::1]:80/x", "x.example"),
        *("env:NOT_SET", "file:/nonexistent", "a b", "\0", "\x1b[31m", "\ud800", "é", "9" * 5000),
        *("singleton", "raft", "k8s", "file", "bind", "localhost:1", str(DIRECTORY), "/", "."),
    ]
)
TEXTS = st.one_of(SAMPLE_TEXTS, st.text(max_size=20))
# A lone surrogate can be an argument, but stands in no file.
TOML_TEXTS = TEXTS.filter(lambda text: text.isascii() or text.isprintable())


def toml_string(text: str) -> str:
    return '"' + "".join(c if c.isalnum() else f"\\U{ord(c):08x}" for c in text) + '"'


TOML_SCALARS = st.one_of(
    TOML_TEXTS.map(toml_string),
    st.integers(-(2**70), 2**70).map(str),
    st.floats().map(lambda f: f"{f:.3f}"),
    st.sampled_from(["true", "false", "2020-01-01", "07:32:00", "1979-05-27T07:32:00Z", "nan"]),
    st.sampled_from(["0x" + "f" * 1000, "0x" + "f" * 5000]),
)
TOML_KEYS = st.one_of(
    st.sampled_from(
        [*FLAGS_BY_TOML_KEY, *FLAGS_BY_NAME, *TABLES, *ALL_LB_KEYS, "monitor", "address"]
    ),
    st.sampled_from(["max-withdraw-total", "window", "priority", "x.example", "X.example."]),
    TOML_TEXTS,
).map(toml_string)
TOML_VALUES = st.recursive(
    TOML_SCALARS,
    lambda child_values: st.one_of(
        st.lists(child_values, max_size=3).map(lambda items: f"[{', '.join(items)}]"),
        st.dictionaries(TOML_KEYS, child_values, max_size=3).map(
            lambda table: "{" + ", ".join(f"{k} = {v}" for k, v in table.items()) + "}"
        ),
    ),
    max_leaves=8,
)
TOML_DOCUMENTS = st.dictionaries(TOML_KEYS, TOML_VALUES, max_size=8).map(
    lambda table: "\n".join(f"{key} = {value}" for key, value in table.items())
)


@given(TOML_DOCUMENTS)
def test_any_toml_document_loads_or_gives_clean_errors(document: str) -> None:
    load_and_check_file(document.encode())


@given(st.dictionaries(st.sampled_from(ALL_LB_KEYS).map(toml_string), TOML_VALUES, max_size=6))
def test_any_load_balancer_table_loads_or_gives_clean_errors(table: dict[str, str]) -> None:
    table_body = "\n".join(f"{key} = {value}" for key, value in table.items())
    endpoints_line = "" if '"endpoints"' in table_body else 'endpoints = ["http://192.0.2.1:80"]\n'
    load_and_check_file(f'[lb."www.example.org"]\n{endpoints_line}{table_body}'.encode())


@given(st.binary(max_size=60))
def test_any_file_bytes_load_or_give_clean_errors(content: bytes) -> None:
    load_and_check_file(content)


@given(st.text("[]{}=\"'.,#\\ \nab1-", max_size=60))
def test_any_toml_like_text_loads_or_gives_clean_errors(text: str) -> None:
    load_and_check_file(text.encode())


FLAG_NAMES = st.sampled_from([flag.name for flag in FLAGS if flag.name != "cfg"])
ARGUMENTS = st.one_of(
    FLAG_NAMES.map(lambda name: f"-{name}"),
    st.tuples(FLAG_NAMES, TEXTS).map(lambda pair: f"--{pair[0]}={pair[1]}"),
    TEXTS,
)


@given(st.lists(ARGUMENTS, max_size=8))
def test_any_arguments_load_or_give_clean_errors(argv: list[str]) -> None:
    load_and_check(argv)
    load_and_check([*MINIMAL_ARGV, *argv])


@given(
    st.dictionaries(
        FLAG_NAMES.map(lambda name: FLAGS_BY_NAME[name].env_variable), TEXTS, max_size=6
    )
)
def test_any_environment_loads_or_gives_clean_errors(environ: dict[str, str]) -> None:
    load_and_check(MINIMAL_ARGV, environ)


@given(TEXTS)
def test_any_file_name_loads_or_gives_clean_errors(name: str) -> None:
    load_and_check([*MINIMAL_ARGV, f"-cfg={name}"])


SECRET_FLAG_VALUES = st.sampled_from(
    [
        (flag, text)
        for flag in FLAGS
        if flag.kind.is_secret
        for text in (SECRET, INVALID_ENV_REFERENCE)
    ]
    + [(flag, URL_WITH_PASSWORD) for flag in FLAGS if flag.kind.placeholder == "URL"]
)


@given(SECRET_FLAG_VALUES, TOML_VALUES)
def test_errors_never_show_secrets(hiding: tuple[Flag[object], str], value: str) -> None:
    flag, text = hiding
    load_and_check([*MINIMAL_ARGV, f"-{flag.name}", text])
    load_and_check([*MINIMAL_ARGV, f"-{flag.name}x={text}"])
    load_and_check([*MINIMAL_ARGV, f"-{flag.name}x", text])
    load_and_check([*MINIMAL_ARGV], {flag.env_variable: text})
    load_and_check_file(f"{flag.key}x = {toml_string(text)}".encode())
    load_and_check_file(f"{flag.key} = {toml_string(text)}".encode())
    load_and_check_file(f"{flag.key} = [{value}, {toml_string(text)}]".encode())
    load_and_check_file(f"{flag.key} = {{ x = {toml_string(text)} }}".encode())


@given(st.lists(st.one_of(st.text(), st.integers(0, 99)), min_size=1))
def test_keys_are_shown_printable(path: list[str | int]) -> None:
    assert format_key_path(path).isprintable()
