"""``dnslb config convert`` reports errors with their lines, enforces limits and prints no
secret.
"""

from pathlib import Path

import pytest

from dnslb.cli.main import run
from dnslb.config.legacy.convert import convert_to_toml
from dnslb.config.syntax.errors import ConfigProblems
from dnslb.errors import Problem
from dnslb.net.system.yaml_nodes import FILE_BYTES_MAX, parse_yaml

type Capture = pytest.CaptureFixture[str]
SECRET = "hunter2secret"


def conversion_errors(text: str) -> list[str]:
    yaml_file = parse_yaml("dnslb.yaml", text)
    if isinstance(yaml_file, Problem):
        return [str(yaml_file)]
    with pytest.raises(ConfigProblems) as exc_info:
        convert_to_toml(yaml_file)
    return [str(problem) for problem in exc_info.value.problems]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("port: 70000", "dnslb.yaml:1: port: expected a whole number from 0 to 65535, "),
        ("a: 1\nport: [1]", "dnslb.yaml:2: port: expected a whole number from 0 to 65535"),
        ("debug: maybe", "dnslb.yaml:1: debug: expected true or false, found 'maybe'"),
        ("agents: {a: b}", "dnslb.yaml:1: agents: expected a list of strings"),
        ("agents:\n- a\n- [b]", "dnslb.yaml:3: agents: expected a list of strings"),
        ("agents:\n- a\n-", "dnslb.yaml:3: agents: expected a list of strings"),
        ("agents: [monitors]", "dnslb.yaml:1: agents: expected an agent name"),
        ("dnsProvider: gandi", "dnslb.yaml:1: dnsProvider: expected autodns, bind, "),
        (
            f"instance-identifier: {'a' * 60}\nagents: [{'a' * 60}]",
            "dnslb.yaml:1: instance-identifier: expected 1 to 63 letters",
        ),
        ("election: bully", "dnslb.yaml:1: election: expected singleton, k8s or raft, "),
        ("raft-address: ':3648'", "dnslb.yaml:1: raft-address: expected host:port"),
        ("port: 1\nPort: 1", "dnslb.yaml:2: Port: duplicate key; first defined on line 1"),
        ("lb: {a.example.org: [x]}", "dnslb.yaml:1: a.example.org: invalid endpoint 'x'"),
        ("lb: {a.example.org: {b: c}}", "dnslb.yaml:1: a.example.org: expected a list of strings"),
        ("lb: {a..b: ['tcp://192.0.2.1:1']}", "dnslb.yaml:1: lb: 'a..b' is not a valid DNS name"),
        ("lb: {_dnslb.a.org: [x]}", "dnslb.yaml:1: lb: a load balancer's name cannot start"),
        ("lb: hello", "dnslb.yaml:1: lb: expected a name and its list of endpoints"),
        ("lb: [[a]]", "dnslb.yaml:1: lb: expected a name and its list of endpoints"),
        (
            "lb:\n  A.org: [tcp://192.0.2.1:1]\n  a.org: [tcp://192.0.2.1:1]",
            "dnslb.yaml:3: a.org: duplicate name; first defined on line 2",
        ),
        ("lb: {a.org: [tcp://db1:1]}", "dnslb.yaml:1: a.org: 'db1' is not an IPv4 or IPv6 address"),
        ("[1]", "dnslb.yaml:1: expected a YAML configuration of the Go dnslb"),
        ("hello", "dnslb.yaml:1: expected a YAML configuration of the Go dnslb"),
        ("", "dnslb.yaml:1: is empty"),
        ("# nothing\n", "dnslb.yaml:1: is empty"),
        ("a: 1\n---\nb: 2", "dnslb.yaml:2: expected one YAML document, found a second one"),
        ("a: 1\nb: c: d", "dnslb.yaml:2: invalid YAML: mapping values are not allowed here"),
        ("a: [1", "dnslb.yaml:1: invalid YAML"),
        ("a:\n\t- 1", "dnslb.yaml:2: invalid YAML: found a tab; indent with spaces"),
        ("a: 1\nb: \x01", "dnslb.yaml:2: invalid YAML: unprintable character"),
        ("a: !!python/name:os.system", "dnslb.yaml:1: a tagged value is not supported"),
        ("a: !!python/object:os.system {}", "dnslb.yaml:1: a tagged value is not supported"),
        ("a: &x {}\n<<: *x", "dnslb.yaml:2: a merge key (<<) is not supported"),
        ("a: *x", "dnslb.yaml:1: an alias refers to an undefined anchor"),
        ("a: &x [*x]", "dnslb.yaml:1: an alias refers to an undefined anchor"),
        ("? [a]\n: b", "dnslb.yaml:1: a key must be a string, not a list or a mapping"),
        ("[" * 5000, "dnslb.yaml:1: lists or mappings are nested more than 20 levels deep"),
        ("- " * 5000 + "x", "dnslb.yaml:1: lists or mappings are nested more than 20 levels deep"),
    ],
)
def test_error_includes_its_line_number(text: str, message: str) -> None:
    (error,) = conversion_errors(text)
    assert error.startswith(message)


def test_pasted_no_break_space_is_named_in_the_error() -> None:
    (error,) = conversion_errors("a:\u00a01\nb: 2")
    assert "; the text contains a no-break space (U+00A0)" in error


def test_all_errors_are_reported_at_once() -> None:
    errors = conversion_errors(
        "port: x\nlb:\n  a.org: [x, tcp://192.0.2.1:1, y]\n  b..: [z]\nelection: q\n"
    )
    assert [error.split(": ")[0] for error in errors] == [
        *("dnslb.yaml:1", "dnslb.yaml:3", "dnslb.yaml:3", "dnslb.yaml:4", "dnslb.yaml:5")
    ]


def test_aliases_of_aliases_are_bounded() -> None:
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{i}: &a{i} [{', '.join([f'*a{i - 1}'] * 10)}]" for i in range(1, 30)]
    assert conversion_errors("\n".join(lines)) == [
        "dnslb.yaml:5: contains more than 100000 values after expanding aliases"
    ]


def test_a_large_file_is_not_read(tmp_path: Path, capsys: Capture) -> None:
    path = tmp_path / "f.yaml"
    path.write_bytes(b"#" * (FILE_BYTES_MAX + 1))
    assert run(["config", "convert", str(path)]) == 1
    assert capsys.readouterr().err == f"dnslb: {path}: is larger than 1 MiB\n"
    path.write_bytes(b"port: 1\na: \xff\n")
    assert run(["config", "convert", str(path)]) == 1
    assert f"{path}:2: invalid UTF-8" in capsys.readouterr().err


@pytest.mark.parametrize(
    "text",
    [
        f"autodns-password: env:{SECRET}",
        f"autodns-password: [{SECRET}]",
        f"autodns-password: {{a: {SECRET}}}",
        f"autodns-password: !{SECRET}",
        f"autodns-password: !{SECRET}!x y",
        f"autodns-password: *{SECRET}",
        f"autodns-password: '{SECRET}",
        f'autodns-password: "{SECRET}\\q"',
        f"autodns-password: {SECRET}: x",
        f"autodns-password: {SECRET}\nautodns-password: {SECRET}",
        f"etcEndpoint: http://me:{SECRET}@10.0.0.1:2379",
        f"- {SECRET}",
    ],
)
def test_errors_never_show_secrets(text: str) -> None:
    assert SECRET not in "".join(conversion_errors(text))
