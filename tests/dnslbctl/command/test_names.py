"""`dnslbctl names` and `GET /v1/names`, with the status of a real controller."""

import json
from dataclasses import replace

import pytest

from dnslb.api.codec import to_time
from dnslbctl.client import Client, Refused
from dnslbctl.completion import complete_words
from dnslbctl.connection.session import CommandSession
from dnslbctl.text.output import Terminal, display_width
from tests.decide.overrides.harness import reload
from tests.dnslbctl.shared_servers import MACHINES, labelled_names, named_servers, serving
from tests.doubles.operations import NOW_WALL

pytestmark = pytest.mark.slow

DAY_S = 86_400


@pytest.fixture
def name_count():
    return 4


@pytest.fixture
def served(tmp_path, monkeypatch, cli, name_count):
    with serving(labelled_names(name_count), tmp_path / "s") as controller:
        monkeypatch.setenv("DNSLB_SOCKET", str(controller.daemon.path))
        yield controller


def rows_of(served, parameters=""):
    served.daemon.fake_ops.set_status(served.sim.status)
    return Client(str(served.daemon.path), 10.0).get(f"/names{parameters}").value


def numbers_of(rows):
    return [int(row["name"][1:4]) for row in rows]


def test_row_has_the_servers_in_dns_by_name(served):
    first, *_ = rows_of(served)
    assert sorted(first.pop("published")) == sorted(a for ips in MACHINES.values() for a in ips)
    assert first == {
        "name": "n000.example.org",
        "zone": "example.org",
        "state": "healthy",
        "published_servers": ["web1", "web2", "web3"],
        "certificate": None,
        "labels": {"customer": "[b]Müller[/]", "tier": "gold"},
        "maintenance": None,
        "note": "",
    }


def test_note_names_the_failed_and_the_drained_servers(served):
    served.sim.command("drain", "web3", lb="n002.example.org")
    served.sim.vote_all({"2001:db8::2": "down"})
    served.sim.wait(5)
    (row,) = rows_of(served, "?lb=n002.example.org")
    assert (row["state"], row["published_servers"]) == ("degraded", ["web1", "web2 (192.0.2.2)"])
    assert row["note"].startswith("web2: IPv6 only: ")
    assert row["note"].endswith("; web3: drained")


def test_note_shows_that_a_failed_server_is_still_in_dns(tmp_path):
    with serving(named_servers(1, *MACHINES["web1"], max_withdraw=0.0), tmp_path / "s") as served:
        (row,) = rows_of(served)
    assert row["published_servers"] == ["web1", "web2", "web3"]
    assert row["note"].startswith("DNS not in sync; web1: ")


def test_name_with_a_note_comes_first_unless_sorted_by_name(served):
    served.sim.command("drain", "web3", lb="n002.example.org")
    served.sim.wait(5)
    assert numbers_of(rows_of(served)) == [2, 0, 1, 3]
    assert numbers_of(rows_of(served, "?sort=name")) == [0, 1, 2, 3]


@pytest.mark.parametrize(
    ("arguments", "numbers"),
    [
        (["--label", "tier=gold"], [0, 2]),
        (["--label", "tier=gold,customer=c2"], [2]),
        (["--label", "customer=c2", "--label", "tier=gold"], [2]),
        (["--label", "customer=c1", "--label", "tier=gold"], []),
        (["--label", "tier=Gold"], []),
        (["--label", "customer=[b]Müller[/]"], [0]),
        (["--state", "down,unknown"], []),
        (["n003"], [3]),
        (["n00"], [0, 1, 2, 3]),
        (["n00", "--label", "tier=gold"], [0, 2]),
        (["web2", "--state", "healthy"], [0, 1, 2, 3]),
    ],
)
def test_names_are_selected(served, cli, arguments, numbers):
    assert numbers_of(json.loads(cli.ctl("names", "--json", *arguments)[1])) == numbers


def test_every_repetition_of_the_label_parameter_counts(served):
    assert numbers_of(rows_of(served, "?label=customer=c2&label=tier=gold")) == [2]


@pytest.mark.parametrize(
    ("selector", "message"),
    [
        ("acme", "expected KEY=VALUE"),
        ("customer=", "expected 1 to 63 printable characters"),
        ("tier=gold,tier=silver", "label tier is given with two values"),
    ],
)
def test_invalid_selector_is_an_error(served, cli, selector, message):
    exit_code, error = cli.run_ctl_expecting_error("names", "--label", selector)
    assert exit_code == 2
    assert message in error
    with pytest.raises(Refused, match=message):
        rows_of(served, f"?label={selector}")


def test_relabelling_shows_at_once_and_changes_no_record(served):
    changes = served.sim.status.changes
    lbs = served.sim.settings.loadbalancers
    reload(served.sim, *(replace(lb, labels=(("tier", "new"),)) for lb in lbs))
    served.sim.wait(5)
    assert numbers_of(rows_of(served, "?label=tier=new")) == [0, 1, 2, 3]
    assert served.sim.status.changes == changes


def test_certificate_is_the_first_to_expire_and_an_agents_warning_takes_precedence(served):
    status = served.sim.status
    first, second, *_ = status.monitors.monitors
    served.daemon.certificate_expiries |= {first: NOW_WALL + 60 * DAY_S, second: NOW_WALL + DAY_S}
    certificate = {"expires_at": to_time(NOW_WALL + DAY_S), "expires_soon": False}
    assert rows_of(served)[0]["certificate"] == certificate
    agent, *others = status.agents
    report = replace(agent.report, cert_expiries={0: NOW_WALL + 3 * DAY_S})
    served.daemon.fake_ops.set_status(
        replace(status, agents=(replace(agent, report=report), *others))
    )
    rows = Client(str(served.daemon.path), 10.0).get("/names?sort=certificate").value
    certificate = {"expires_at": to_time(NOW_WALL + 3 * DAY_S), "expires_soon": True}
    assert rows[0]["certificate"] == certificate


@pytest.mark.parametrize("name_count", [40])
def test_narrow_terminal_has_one_line_for_each_healthy_name(served, cli, monkeypatch):
    monitor = served.sim.status.monitors.monitors[0]
    served.daemon.certificate_expiries[monitor] = NOW_WALL + 62.5 * DAY_S
    assert "customer=[b]Müller[/],tier=gold" in cli.ctl("names")[1]
    terminal = Terminal(width=72, colour=False, unicode=True)
    monkeypatch.setattr(CommandSession, "terminal", terminal)
    lines = cli.ctl("names")[1].splitlines()
    assert lines[:2] == [
        "NAME              STATE      IN DNS          CERT  LABELS",
        "n000.example.org  ✓ healthy  web1 web2 web3  62d   [b]Müller[/],gold",
    ]
    assert len(lines) == 41
    assert max(map(display_width, lines)) <= 72


def test_labels_are_completed(served):
    get = Client(str(served.daemon.path), 10.0).get
    candidates = complete_words(["names", "--label", "customer=c1,ti"], lambda _: get)
    assert candidates == ["customer=c1,tier=gold", "customer=c1,tier=silver"]


@pytest.mark.parametrize("name_count", [12])
def test_partial_name_lists_only_its_matches(served, cli):
    assert numbers_of(json.loads(cli.ctl("names", "--json", "n01")[1])) == [10, 11]


def test_server_with_a_scheduled_drain_is_completed_for_clear(served):
    served.sim.command("drain", "web3", starts_wall=NOW_WALL + 900, expires_wall=NOW_WALL + 990)
    served.daemon.fake_ops.set_status(served.sim.status)
    get = Client(str(served.daemon.path), 10.0).get
    assert complete_words(["clear", "w"], lambda _: get) == ["web3\tscheduled drain: test"]
