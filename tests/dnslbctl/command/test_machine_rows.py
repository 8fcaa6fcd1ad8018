"""A named server is one row on a terminal, while scripts still get one for each address."""

import json
from contextlib import ExitStack

import pytest

from dnslb.model.views.drain_progress import DrainProgress
from dnslbctl.connection.session import CommandSession
from dnslbctl.text.output import Terminal
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.dnslbctl.shared_servers import MACHINES, named_servers, serving

V4, V6 = WEB2 = MACHINES["web2"]


@pytest.fixture
def serve(tmp_path, monkeypatch, cli):
    def start(sim, width=110):
        served = stack.enter_context(serving(sim, tmp_path / "s"))
        monkeypatch.setenv("DNSLB_SOCKET", str(served.daemon.path))
        terminal = Terminal(width=width, colour=False, unicode=True)
        monkeypatch.setattr(CommandSession, "terminal", terminal)
        return served

    with ExitStack() as stack:
        yield start


def lines_of(cli, *arguments):
    exit_code, output, error = cli.ctl(*arguments)
    assert exit_code == 0, error
    return [" ".join(line.split()) for line in output.splitlines()]


def drained(subject, name_count=6):
    sim = named_servers(name_count)
    assert sim.command("drain", subject).ok
    sim.wait(2)
    return sim


@pytest.mark.slow
def test_failed_machine_is_one_row_and_counts_once(serve, cli):
    serve(named_servers(6, *WEB2))
    rows = [line.split()[:3] for line in lines_of(cli, "servers")[1:]]
    assert rows == [["web2", "✗", "down"], ["web1", "✓", "up"], ["web3", "✓", "up"]]
    assert "servers 3 total, 1 down (web2)" in lines_of(cli, "status")
    assert lines_of(cli, "status")[-1].startswith("▸ 6 names ▲ degraded")
    assert sum("6 names -web2 " in line for line in lines_of(cli, "changes", "--all")) == 1


@pytest.mark.slow
def test_row_says_that_only_one_family_is_down_even_with_a_filter(serve, cli):
    serve(named_servers(6, V6))
    _, row = lines_of(cli, "servers", "--state", "down")
    assert row.startswith("web2 ")
    assert "partly down" in row
    assert "6 of 6 IPv6 only: " in row


@pytest.mark.slow
def test_piped_tables_and_json_stay_per_address(serve, cli):
    serve(drained("web2"), width=None)
    assert [line.split()[0] for line in lines_of(cli, "servers")[1:3]] == [V4, V6]
    assert len(lines_of(cli, "overrides")[1:]) == 12
    for command in (["servers", "--state", "drained"], ["overrides"]):
        entries = json.loads(cli.ctl(*command, "--json")[1])
        assert {e["address"]: e["server_name"] for e in entries} == dict.fromkeys(WEB2, "web2")


@pytest.mark.slow
@pytest.mark.parametrize(("subject", "label"), [("web2", "web2"), (V4, f"web2 ({V4})")])
def test_drain_is_one_line_that_shows_if_it_covers_half_a_machine(serve, cli, subject, label):
    serve(drained(subject, 12))
    (row,) = (line for line in lines_of(cli, "overrides") if line.startswith("drain"))
    assert row.startswith(f"drain {label} 12 names kim")
    (row,) = (line for line in lines_of(cli, "status") if "by kim" in line or "more over" in line)
    assert row.startswith(f"drained {label} in 12 names, by kim")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subject", "cached_s", "is_safe"),
    [("web2", {V4: 0, V6: 0}, True), ("web2", {V4: 0, V6: 9}, False), (V4, {V4: 0}, False)],
)
def test_machine_is_safe_to_stop_only_if_every_address_is(serve, cli, subject, cached_s, is_safe):
    operations = serve(drained(subject), width=300).daemon.fake_ops
    operations.drains = {a: DrainProgress(cached_s=seconds) for a, seconds in cached_s.items()}
    _, row = lines_of(cli, "servers", V4)
    assert ("of 6 safe to stop" in row and "stop in" not in row) == is_safe


@pytest.mark.slow
def test_suggested_approval_covers_both_families(serve, cli):
    served = serve(named_servers(6, *WEB2, *MACHINES["web3"], max_withdraw=0.0), width=200)
    assert "approve --withdrawals web2 web3" in " ".join(lines_of(cli, "changes"))
    lines = lines_of(cli, "approve", "--withdrawals", "web2", "web3", "--yes")
    assert "withdraw web2, web3 from 6 names, leaving web1" in lines
    assert served.published() == set(MACHINES["web1"])


@pytest.mark.parametrize(
    ("width", "endings"),
    [(110, ["2 of 2", "standby in 1 name", "standby"]), (None, ["2 of 2", "1 of 2", "0 of 1"])],
)
def test_standby_is_labelled_on_a_terminal(serve, cli, width, endings):
    standbys = (make_endpoint(f"tcp://192.0.2.{n}:80", priority=1) for n in (2, 3))
    intra = make_balancer("intra.example.org", "192.0.2.1", *standbys)
    www = make_balancer("www.example.org", "192.0.2.1", "192.0.2.2")
    sim = ControllerSim(settings(intra, www)).start()
    sim.vote_all("up")
    sim.wait(10)
    serve(sim, width)
    for row, ending in zip(lines_of(cli, "servers")[1:], endings, strict=True):
        assert row.endswith(ending)


@pytest.mark.parametrize("order", ["state", "name"])
def test_removed_address_is_listed_last(serve, cli, order):
    serve(named_servers(1)).remove("192.0.2.1", 30)
    assert lines_of(cli, "servers", "--sort", order)[-1].startswith("192.0.2.1 ")


@pytest.mark.slow
@pytest.mark.parametrize("width", [None, 110])
def test_names_option_adds_the_servers_name_to_each_address(serve, cli, width):
    serve(named_servers(6, *WEB2), width=width)
    header, *rows = lines_of(cli, "servers", "--names", "--state", "down")
    assert header == "SERVER NAME STATE FOR IN DNS CAUSE"
    assert [row.split()[:2] for row in rows] == [[V4, "web2"], [V6, "web2"]]


@pytest.mark.slow
def test_names_option_keeps_the_columns_of_an_unnamed_address(serve, cli):
    lb = make_balancer("www.example.org", make_endpoint("tcp://192.0.2.9:80"))
    sim = ControllerSim(settings(lb))
    sim.start()
    sim.vote_all("up")
    serve(sim, width=None)
    assert lines_of(cli, "servers", "--names")[1].split()[:2] == ["192.0.2.9", "-"]
