"""``dnslb check`` shows each name's check, active servers and standbys."""

from pathlib import Path

import pytest

from dnslb.cli.check import main
from dnslb.cli.check.name_summary import describe_names
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

SERVERS = """
[servers.primary]
web1 = ["192.0.2.1", "2001:db8::1"]
[servers.standby]
web2 = ["192.0.2.2"]
"""
WEBSITE = "check / of the name (https or http, auto-detected)"


def lines_for(directory: Path, text: str) -> list[str]:
    config = ConfigLoader(directory).load(SERVERS + text)
    return describe_names(config.loadbalancers, config.server_by_address)


@pytest.mark.parametrize(
    ("table", "meaning"),
    [
        ('endpoints = ["primary", "standby"]', f"{WEBSITE}; active web1, web2; no standby"),
        (
            (
                'endpoints = [{ address = "web2", priority = 7 },'
                '{ address = "web1", priority = 3 },'
                '{ address = "192.0.2.9", priority = 9 }]'
            ),
            f"{WEBSITE}; active web1; standby web2, then 192.0.2.9",
        ),
        (
            'endpoints = ["web1.ipv4"]\npath = "/up"\nbody = "OK"\nhost-header = "x.example"',
            (
                "check /up of x.example (https or http, auto-detected, body 'OK'); "
                "active web1 (192.0.2.1); no standby"
            ),
        ),
        (
            'endpoints = ["smtp://{web1}", { address = "web2", priority = 1 }]',
            (
                "check smtp://SERVER:25 for web1 and / of the name (https or http, "
                "auto-detected) for web2; active web1; standby web2"
            ),
        ),
        (
            'endpoints = ["http://{web2}"]',
            "check http://SERVER:80/healthz (no host name); active web2; no standby",
        ),
        (
            'endpoints = ["tcp://{web2}:1", { monitor = "tcp://{web2}:2", priority = 1 }]',
            (
                "check tcp://SERVER:1 for web2 and tcp://SERVER:2 for web2 as standby; "
                "active web2; standby web2"
            ),
        ),
        (
            (
                'endpoints = [{ monitor = "redis://10.0.0.1", address = "192.0.2.9" }]\n'
                'role = "primary"\nwhen-all-down = "fallback"\nfallback = ["{web2}"]'
            ),
            (
                "check redis://10.0.0.1:6379 (role primary); active 192.0.2.9; no standby; "
                "fallback web2"
            ),
        ),
        (
            'record = "CNAME"\nendpoints = ["https://a.cdn.example/"]',
            "check https://SERVER:443/ (Host: the name); active a.cdn.example; no standby",
        ),
        (
            'endpoints = ["tcp://a.example:81", { monitor = "tcp://{web2}:81", priority = 1 }]',
            "check tcp://SERVER:81; active a.example; standby web2",
        ),
        (
            'endpoints-from = "/etc/web.json"',
            (
                "check as in the file (which may also set priorities); active those from "
                "/etc/web.json; no standby"
            ),
        ),
    ],
)
def test_name_is_described(tmp_path: Path, table: str, meaning: str) -> None:
    assert lines_for(tmp_path, f'[lb."a.example.org"]\n{table}') == [f"a.example.org: {meaning}"]


def test_names_that_are_alike_share_a_line(tmp_path: Path) -> None:
    names = "".join(f'"n{i}.example" = ["web{1 + (i == 1)}"]\n' for i in range(30))
    shared, other = lines_for(tmp_path, f"[lb]\n{names}")
    assert shared.startswith("n0.example, n2.example, ")
    assert shared.endswith(f" and 19 more: {WEBSITE}; active web1; no standby")
    assert other == f"n1.example: {WEBSITE}; active web2; no standby"


def test_queries_and_arguments_are_not_shown(tmp_path: Path) -> None:
    endpoints = '["http://{web1}/up?token=s3cret", "exec://{web2}/bin/true s3cret"]'
    (line,) = lines_for(tmp_path, f'[lb]\n"a.example" = {endpoints}')
    assert "/up?... " in line
    assert "exec://SERVER/bin/true " in line
    assert "s3cret" not in line


def test_offline_check_shows_the_names_above_the_totals(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (path := tmp_path / "dnslb.toml").write_text(f'{SERVERS}[lb]\n"a.example" = ["standby"]')
    flags = [f"-cfg={path}", f"-state-dir={tmp_path}", "--offline", *MINIMAL_ARGV]
    assert main.run(flags, {}) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[lines.index("names:") + 1 :][:2] == [
        f"  a.example: {WEBSITE}; active web2; no standby",
        "before you go live (see docs/go-live.md):",
    ]
    assert lines[-1] == "0 errors, 1 warning"


def test_each_match_has_a_row_with_the_number_of_its_names(tmp_path: Path) -> None:
    config = ConfigLoader(tmp_path).load(
        '[lb."a.example"]\nendpoints = ["192.0.2.1"]\nlabels = { customer = "acme" }\n'
        '[lb."b.example"]\nendpoints = ["192.0.2.1"]\n'
        '[notify]\nto = [{ command = "cat", match = { customer = "acme" } }, { command = "true" }]'
    )
    assert [text for _, text in main._receiver_rows(config)] == [
        "sent to receiver 2 (command true)",
        "customer=acme (1 configured name) also sent to receiver 1 (command cat)",
    ]


@pytest.mark.parametrize(
    ("url", "note"),
    [
        ("http://web1.example.org/", "also with the name as Host, on servers that pass with it"),
        ("http://192.0.2.1:8080/", "also with the name as Host, if that gets a different page"),
        ("http://192.0.2.1:8080/up", "no host name, unless the port requires the name"),
    ],
)
def test_summary_says_when_a_url_gets_the_published_name(
    tmp_path: Path, url: str, note: str
) -> None:
    (line,) = lines_for(tmp_path, f'[lb."www.example.org"]\nendpoints = ["{url}"]')
    assert f"({note})" in line
