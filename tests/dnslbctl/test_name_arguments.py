"""How arguments select load balancers, addresses and endpoints."""

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from dnslb.model.operator_commands import OperatorState, Override
from dnslbctl.__main__ import main
from dnslbctl.cli import Invocation
from dnslbctl.command.read_commands import fetch_endpoints
from dnslbctl.connection.session import CommandSession
from tests.dnslbctl.daemon import running_daemon
from tests.doubles.operations import ep, make_lb_view, make_status

STATUS = make_status(
    make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80", "down")),
    make_lb_view("api.example.org", ep("tcp://192.0.2.1:443", "down"), ep("tcp://192.0.2.3:80")),
)


@pytest.fixture(scope="module", autouse=True)
def _daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    path: Path = tmp_path_factory.mktemp("views") / "s"
    with pytest.MonkeyPatch.context() as patch, running_daemon(path, STATUS):
        patch.setenv("DNSLB_SOCKET", str(path))
        yield


@pytest.mark.parametrize(
    ("command_line", "expected_texts"),
    [
        ("why www", ["www.example.org  [", "192.0.2.2  ✗ down", "192.0.2.1  ✓ up"]),
        ("why https://www.example.org:8443/x", ["www.example.org  ["]),
        ("why 192.0.2.3", ["api.example.org  [", "192.0.2.3  ✓ up"]),
        ("why 192.0.2.1", ["NAME", "api.example.org", "✗ down", "www.example.org", "✓ up"]),
        ("endpoints api", ["api.example.org", "192.0.2.1 ", "192.0.2.3 "]),
        ("endpoints --state Down", ["www.example.org", "192.0.2.2", "api.example.org"]),
        ("endpoints --state unknown", ["no endpoints match the filter"]),
        ("endpoints --sort state", ["NAME", "192.0.2.2", "192.0.2.1  ✗ down", "192.0.2.1  ✓ up"]),
    ],
)
def test_output_shows_the_selected_items_in_order(
    command_line: str, expected_texts: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(command_line.split()) == 0
    text = capsys.readouterr().out
    positions = [text.find(expected_text) for expected_text in expected_texts]
    assert -1 not in positions, text
    assert positions == sorted(positions), text


@pytest.mark.parametrize("command", ["why", "endpoints"])
def test_partial_match_is_reported(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main([command, "pi.example.org"]) == 0
    assert capsys.readouterr().err == (
        "dnslbctl: showing api.example.org, a partial match for pi.example.org\n"
    )
    assert main([command, "API.example.org."]) == 0
    assert capsys.readouterr().err == ""


def test_partial_match_does_not_change_json_output(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--json", "why", "api.example.org"]) == 0
    exact_match_output = capsys.readouterr()
    assert main(["--json", "why", "pi.example.org"]) == 0
    assert capsys.readouterr() == exact_match_output


@pytest.mark.parametrize(
    ("typed_name", "expected_suffix"),
    [
        ("nope.example.org", "see dnslbctl endpoints"),
        ("apo.example.org", "did you mean api.example.org?"),
        ("www.exmaple.org", "did you mean www.example.org?"),
        ("www.example.com", "did you mean www.example.org?"),
    ],
)
def test_shared_zone_alone_does_not_make_a_name_a_suggestion(
    typed_name: str, expected_suffix: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["why", typed_name]) == 1
    assert capsys.readouterr().err.endswith(f"{expected_suffix}\n")


def test_top_renders_only_the_first_rows_and_keeps_the_page_length() -> None:
    output = fetch_endpoints(CommandSession(Invocation("endpoints", [], {"--sort": "state"})))
    page, top_lines = [*output.render_page()], [*output.top_lines(2)]
    assert top_lines == [*page[:3], "", ""], "a heading and two endpoints"
    assert len(top_lines) == len(page)


def test_why_for_an_address_lists_its_endpoints_in_json(capsys: pytest.CaptureFixture[str]) -> None:
    for address, expected_count in (("192.0.2.1", 2), ("192.0.2.3", 1)):
        assert main(["--json", "why", address]) == 0
        assert len(json.loads(capsys.readouterr().out)) == expected_count


@pytest.mark.parametrize(
    ("command_line", "exit_code", "expected_error"),
    [
        ("why example", 1, "example is ambiguous; it matches 2 names:\n  api.example.org\n  www"),
        ("why wwww.example.org", 1, "did you mean www.example.org?"),
        ("why 192.0.2.9", 1, "no endpoint matches 192.0.2.9"),
        ("why 192.0.2.1 --at 5m", 1, "single load balancer, but 192.0.2.1 belongs to 2"),
        ("why https://ftp.example.net/", 1, "unknown load balancer ftp.example.net"),
        (
            "drain www --reason x",
            1,
            "www.example.org is a load balancer, but drain takes an endpoint",
        ),
        ("drain ftp --reason x", 1, "no endpoint matches ftp"),
        ("approve", 2, "approve requires the id of a held change; dnslbctl changes lists them"),
        ("help drian", 2, "unknown command 'drian'; did you mean drain?"),
        (
            "endpoints --state dead",
            2,
            "invalid value 'dead'; expected up, down, unknown, drained or forced",
        ),
        ("endpoints --sort up", 2, "invalid value 'up'; expected name, state, since or site"),
        ("endpoints --site=", 2, "--site requires a value"),
        ("endpoints api --lb www", 2, "NAME and --lb cannot be combined"),
        ("endpoints --site fra", 1, "no endpoint has a site"),
    ],
)
def test_invalid_selection_gives_an_error_and_exit_code(
    command_line: str, exit_code: int, expected_error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(command_line.split()) == exit_code
    captured = capsys.readouterr()
    assert captured.out == ""
    assert expected_error in captured.err


@pytest.mark.parametrize("subject", ["site:fra", "192.0.2.9"])
def test_listed_drain_can_be_repeated_although_no_endpoint_has_its_subject(
    subject: str, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    drain = Override("www.example.org", subject, "drain", "r", "kim", 0.0)
    status = replace(STATUS, operator=OperatorState(overrides={drain.key: drain}))
    path = tmp_path_factory.mktemp("listed") / "s"
    monkeypatch.setenv("DNSLB_SOCKET", str(path))
    with running_daemon(path, status) as daemon:
        assert main(["drain", subject, "--reason", "r", "--for", "1h"]) == 0
        assert main(["drain", "site:ams", "--reason", "r", "--for", "1h"]) == 1
        assert len(daemon.fake_ops.commands) == 1


@pytest.mark.parametrize("command", ["availability", "servers", "endpoints", "why"])
def test_number_can_be_part_of_a_name_but_an_address_cannot(
    command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    name = "shop4711.192.0.2.1.example.org"
    arguments = ["--socket", str(tmp_path / "s"), "--json", command]
    status = make_status(make_lb_view(name, ep("tcp://192.0.2.1:80")))
    journal = AsyncMock()
    journal.query_availability.return_value = ([{"lb": name, "address": None}], "")
    journal.query_health.return_value = ([], "")
    with running_daemon(tmp_path / "s", status, history=journal):
        assert main([*arguments, "4711"]) == 0
        assert ("192.0.2.1" if command == "servers" else name) in capsys.readouterr().out
        if command == "availability":
            main([*arguments, "192.0.2.1"])
            assert "no data for 192.0.2.1 " in "".join(capsys.readouterr())
