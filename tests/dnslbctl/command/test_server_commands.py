"""`servers`, `approve --withdrawals`, and the folding of `changes` and `events`."""

import json
from dataclasses import replace

import pytest

from dnslb.model.views.drain_progress import DrainProgress
from dnslb.model.views.status import LogEntry
from dnslbctl.client import Client, Unreached
from dnslbctl.command import prompt
from dnslbctl.connection.session import CommandSession
from dnslbctl.text.output import Terminal
from tests.dnslbctl.shared_servers import FAILED, HEALTHY, outage, serving


@pytest.fixture
def name_count():
    return 6


@pytest.fixture
def served(tmp_path, monkeypatch, cli, name_count):
    with serving(outage(name_count), tmp_path / "s") as controller:
        monkeypatch.setenv("DNSLB_SOCKET", str(controller.daemon.path))
        yield controller


def use_terminal(monkeypatch):
    terminal = Terminal(width=120, colour=False, unicode=True)
    monkeypatch.setattr(CommandSession, "terminal", terminal)


@pytest.mark.slow
def test_servers_lists_the_failed_ones_first(served, cli):
    exit_code, output, _ = cli.ctl("servers")
    rows = [line.split() for line in output.splitlines()[1:]]
    assert exit_code == 0
    assert [(row[0], row[2]) for row in rows] == [*((a, "down") for a in FAILED), (HEALTHY, "up")]
    assert all(row[4:7] == ["6", "of", "6"] for row in rows)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "addresses"),
    [
        (["--state", "down"], FAILED),
        (["--state", "drained"], ()),
        ([HEALTHY], (HEALTHY,)),
        (["n001", "--sort", "name"], (HEALTHY, *FAILED)),
    ],
)
def test_servers_are_filtered(served, cli, arguments, addresses):
    servers = json.loads(cli.ctl("servers", "--json", *arguments)[1])
    assert tuple(server["address"] for server in servers) == addresses
    assert all(server["names"] == 6 for server in servers)


def test_unknown_site_is_an_error(served, cli):
    exit_code, error = cli.run_ctl_expecting_error("servers", "--site", "fra")
    assert exit_code == 1
    assert "unknown site 'fra'" in error


@pytest.mark.slow
def test_client_returns_the_same_servers(served, cli):
    servers = Client(str(served.daemon.path), 10.0).servers().value
    assert servers == json.loads(cli.ctl("servers", "--json")[1])


@pytest.mark.slow
@pytest.mark.parametrize("name_count", [6, pytest.param(135, marks=pytest.mark.slow)])
@pytest.mark.parametrize("subject", ["all", FAILED[0]])
def test_all_withdrawals_are_approved_however_many(served, cli, subject, name_count):
    exit_code, output, _ = cli.ctl("approve", "--withdrawals", subject, "--yes")
    assert exit_code == 0
    assert f"withdraw {', '.join(FAILED)} from {name_count} names, leaving {HEALTHY}" in output
    assert served.published() == {HEALTHY}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["all"], "add --yes"),
        ([HEALTHY, "--yes"], f"no held withdrawal of {HEALTHY}"),
        (["192.0.2.99", "--yes"], "no server matches 192.0.2.99"),
        (["all", "--lb", "other.example.org", "--yes"], "other.example.org"),
    ],
)
def test_refused_bulk_approval_sends_nothing(served, cli, arguments, message):
    exit_code, _, error = cli.ctl("approve", "--withdrawals", *arguments)
    assert exit_code == 1
    assert message in error
    assert served.commands == []


@pytest.mark.slow
@pytest.mark.parametrize("subject", ["all", FAILED[0]])
def test_bulk_approval_is_limited_to_the_given_load_balancer(served, cli, subject):
    arguments = (subject, "--lb", "N001.example.org.", "--yes")
    exit_code, _, error = cli.ctl("approve", "--withdrawals", *arguments)
    assert (exit_code, error) == (0, "")
    views = served.sim.status.loadbalancers.values()
    assert [lb.name for lb in views if lb.published == (HEALTHY,)] == ["n001.example.org"]


@pytest.mark.slow
def test_empty_load_balancer_name_approves_nothing(served, cli):
    assert cli.ctl("approve", "--withdrawals", "all", "--lb", "", "--yes")[0] != 0
    assert served.commands == []


@pytest.mark.slow
def test_only_the_ids_that_were_shown_are_approved(served, cli, monkeypatch):
    status = served.sim.status
    late_change, *shown = (change for change in status.changes if change.state == "held")
    served.daemon.fake_ops.set_status(replace(status, changes=tuple(shown)))
    monkeypatch.setattr(prompt, "is_interactive", lambda: True)
    monkeypatch.setattr(prompt, "confirm", lambda _: served.daemon.fake_ops.set_status(status))
    assert cli.ctl("approve", "--withdrawals", "all")[0] == 0
    assert served.undecided_ids() == [late_change.id]


@pytest.mark.slow
@pytest.mark.parametrize("fields", [{"hold": "adoption"}, {"after": ()}, {"dropped": True}])
def test_adoption_deletion_and_rejected_change_are_never_approved(served, cli, fields):
    status = served.sim.status
    special, *others = (change for change in status.changes if change.state == "held")
    changes = (replace(special, **fields), *others)
    served.daemon.fake_ops.set_status(replace(status, changes=changes))
    assert cli.ctl("approve", "--withdrawals", "all", "--yes")[0] == 0
    assert served.undecided_ids() == [special.id]


@pytest.mark.slow
def test_approving_an_address_without_the_flag_suggests_it(served, cli):
    exit_code, error = cli.run_ctl_expecting_error("approve", FAILED[0])
    assert exit_code == 1
    assert "--withdrawals" in error
    assert len(served.undecided_ids()) == 6


@pytest.mark.slow
def test_drop_says_that_clients_keep_the_address_and_does_not_ask(served, cli):
    exit_code, output, _ = cli.ctl("drop", served.undecided_ids()[0])
    assert exit_code == 0
    assert f"clients will keep getting {FAILED[0]}" in output


@pytest.mark.slow
def test_changes_are_folded_only_on_a_terminal(served, cli, monkeypatch):
    ids = served.undecided_ids()
    redirected = cli.ctl("changes")[1]
    use_terminal(monkeypatch)
    expanded = cli.ctl("changes", "--expand")[1]
    folded = cli.ctl("changes")[1]
    assert all(id_ in redirected and id_ in expanded and id_ not in folded for id_ in ids)
    assert "6 names" in folded
    assert f"dnslbctl approve --withdrawals {' '.join(FAILED)}" in " ".join(folded.split())


@pytest.mark.slow
def test_incidents_say_when_there_is_no_history(served, cli):
    exit_code, output, error = cli.ctl("incidents")
    assert exit_code == 0
    assert "no incidents are recorded" in output
    assert "journal (event history on disk) is disabled" in error


@pytest.mark.slow
def test_piped_incidents_point_to_servers_on_standard_error(served, cli):
    _, output, error = cli.ctl("incidents")
    assert "dnslbctl servers" in error
    assert "dnslbctl status" in error
    assert "dnslbctl servers" not in output


def log_failures(served):
    """Log that a server failed in six names on 2 January 1970."""
    text = f"{FAILED[0]}: down"
    for fields, suffix in (
        ({"lb": "n000.example.org"}, ""),
        ({"lb": "n001.example.org"}, ""),
        ({"more_names": 4}, ", in 4 more names"),
    ):
        served.daemon.fake_ops.append_log(LogEntry(86400, "verdict", text + suffix, fields))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "names"),
    [([], "6 names"), ([FAILED[0]], "6 names"), (["n001"], "5+ names"), (["-n", "2"], "5+ names")],
)
def test_count_of_incomplete_events_is_a_lower_bound(served, cli, monkeypatch, arguments, names):
    log_failures(served)
    use_terminal(monkeypatch)
    assert f"down, in {names}" in cli.ctl("events", *arguments)[1]


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--expand"]])
def test_events_of_a_period_show_their_date(served, cli, monkeypatch, flags):
    log_failures(served)
    use_terminal(monkeypatch)
    period = ("--since", "1970-01-01T12:00:00Z", "--until", "1970-01-03T00:00:00Z")
    assert cli.ctl("events", FAILED[0], *period, *flags)[1].startswith("1970-01-02")


@pytest.mark.slow
@pytest.mark.parametrize("command", [("overrides",), ("why", FAILED[0])])
def test_names_of_one_server_are_folded_only_on_a_terminal(served, cli, monkeypatch, command):
    served.sim.command("drain", FAILED[0])
    served.sim.command("force-down", FAILED[0], lb="n003.example.org")
    served.daemon.fake_ops.set_status(served.sim.status)
    assert cli.ctl(*command)[1].count(".example.org") == 6
    use_terminal(monkeypatch)
    output = cli.ctl(*command)[1]
    assert "▸ 5 names" in output
    assert output.count(".example.org") == output.count("n003.example.org") == 1
    assert cli.ctl(*command, "--expand")[1].count(".example.org") == 6
    assert len(json.loads(cli.ctl(*command, "--json")[1])) == 6


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["drain", "clear"])
def test_keep_others_needs_a_reason_and_is_the_default_with_one(served, cli, monkeypatch, kind):
    bodies = []
    post = Client.post

    def record_post(client, target, value, *args, **kwargs):
        bodies.append(value)
        return post(client, target, value, *args, **kwargs)

    monkeypatch.setattr(Client, "post", record_post)
    assert cli.ctl(kind, HEALTHY, "--keep-others")[0] == 2
    assert cli.ctl(kind, HEALTHY, "--reason", "deployment")[0] == 0
    assert cli.ctl(kind, HEALTHY, "--reason", "deployment", "--keep-others")[0] == 0
    assert cli.ctl(kind, HEALTHY, "--reason", "deployment", "--no-keep-others")[0] == 0
    assert cli.ctl(kind, HEALTHY, "--reason", "r", "--keep-others", "--no-keep-others")[0] == 2
    assert [body.get("keep_others") for body in bodies] == [None, True, False]
    assert [command.keep_others for command in served.commands] == [True, True, False]


@pytest.mark.slow
def test_drain_without_wait_points_to_the_countdown_in_servers(served, cli):
    drain = ("drain", FAILED[0], "--reason", "reboot")
    assert cli.ctl(*drain)[1].count("cached answers") == 1
    assert "cached answers" not in cli.ctl(*drain, "--wait")[1] + cli.ctl(*drain, "--json")[1]
    served.sim.command("drain", FAILED[0])
    served.daemon.fake_ops.drains = {FAILED[0]: DrainProgress(cached_s=51)}
    served.daemon.fake_ops.set_status(served.sim.status)
    assert "safe to stop in 51s; drained" in cli.ctl("servers")[1]
    assert f"{FAILED[0]}: safe to stop in 51s" in cli.ctl("status")[1]


@pytest.mark.slow
def test_removed_address_stays_visible_while_it_is_cached(served, cli, monkeypatch):
    served.remove(FAILED[0], cached_s=51)
    assert f"{FAILED[0]}: may be cached for 51s" in cli.ctl("status")[1]
    assert "resolvers may cache it until " in cli.ctl("why", FAILED[0])[1]
    assert cli.ctl("drain", FAILED[0], "--reason", "renumbered", "--wait")[0] == 0
    assert FAILED[0] not in cli.ctl("servers")[1]
    use_terminal(monkeypatch)
    assert FAILED[0] not in cli.ctl("servers", "--json")[1] + cli.ctl("servers", HEALTHY)[1]
    row = cli.ctl("servers")[1].splitlines()[-1]
    assert all(text in row for text in (FAILED[0], "removed", "0 of 6", "may be cached for 51s"))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("addresses", "expected"), [(FAILED[:1], f"{FAILED[0]} in 6 names"), (FAILED, "2 servers, ")]
)
def test_status_counts_a_flapping_server_once(served, cli, addresses, expected):
    status = served.sim.status
    flapping = tuple((address, 1) for address in addresses)
    lbs = {name: replace(lb, flapping=flapping) for name, lb in status.loadbalancers.items()}
    served.daemon.fake_ops.set_status(replace(status, loadbalancers=lbs))
    (line,) = (line for line in cli.ctl("status")[1].splitlines() if "flapping" in line)
    assert expected in line
    assert json.loads(cli.ctl("status", "--json")[1])["flapping"]["addresses"] == 6 * len(addresses)


@pytest.mark.slow
def test_status_says_so_if_the_stop_advice_is_late(served, cli, monkeypatch):
    served.sim.command("drain", FAILED[0])
    served.daemon.fake_ops.set_status(served.sim.status)
    get = Client.get

    def get_without_advice(client, target):
        if target.startswith("/drains"):
            raise Unreached("timed out")
        return get(client, target)

    monkeypatch.setattr(Client, "get", get_without_advice)
    assert "check dnslbctl servers before you stop a server" in cli.ctl("status")[1]
