"""When `dnslb plan` has enough health results to print a plan."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.cli.zones.plan import is_settled, run
from dnslb.cli.zones.plan_delays import without_delays
from dnslb.config.load import load_config
from dnslb.decide.changes.config_digests import load_balancer_digests
from dnslb.errors import DnslbError
from dnslb.model.views.status import ControllerStatus
from tests.doubles.operations import ep, make_lb_view, make_status


def status_with_endpoint_states(*states: str) -> ControllerStatus:
    """Build a status with one healthy endpoint, and another that is up and counts as given."""
    other_endpoints = [ep("tcp://192.0.2.2:80", counts_as=state) for state in states]
    return make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), *other_endpoints))


def test_plan_waits_for_a_passing_endpoint_that_is_not_yet_up() -> None:
    assert is_settled(status_with_endpoint_states("living"))
    assert not is_settled(status_with_endpoint_states("dead"))
    assert not is_settled(status_with_endpoint_states("unknown"))


def test_plan_waits_while_a_new_name_waits_for_its_primary() -> None:
    assert not is_settled(
        make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"), rule="unknown"))
    )


def test_plan_waits_while_the_write_gate_is_closed() -> None:
    assert not is_settled(replace(status_with_endpoint_states("living"), gate="after a stall"))


@pytest.mark.slow
def test_loopback_address_is_warned_about_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "example.org.zone").write_text(
        "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 192.0.2.53\nwww A 127.0.0.1\n"
    )
    settings = ["--election=singleton", "--provider=file", "--verify-servers=off"]
    dir_flags = [f"--file-dir={tmp_path}", f"--state-dir={tmp_path}"]
    assert run([*settings, *dir_flags, "--lb=www.example.org=none://127.0.0.1:80"]) == 0
    assert "".join(capsys.readouterr()).count("which clients cannot reach") == 1


@pytest.mark.parametrize("is_inconclusive", [True, False])
def test_plan_waits_for_a_missing_result_but_not_for_an_inconclusive_check(
    is_inconclusive: bool,
) -> None:
    endpoint = ep("tcp://192.0.2.1:80", "unknown", is_inconclusive=is_inconclusive)
    assert is_settled(make_status(make_lb_view("www.example.org", endpoint))) is is_inconclusive


def test_plan_does_not_wait_for_a_down_endpoint() -> None:
    assert is_settled(
        make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80", "down")))
    )


@pytest.mark.slow
def test_check_makes_a_critical_problem_an_error(tmp_path: Path) -> None:
    (tmp_path / "example.org.zone").write_text(
        "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 192.0.2.53\nwww A 192.0.2.1\n"
    )
    flags = ["--election=singleton", "--provider=file", "--verify-servers=off", "--check"]
    flags += [f"--file-dir={tmp_path}", f"--state-dir={tmp_path}"]
    flags += ["--lb=www.example.org=none://192.0.2.1:80"]
    assert run(flags) == 0
    with pytest.raises(DnslbError, match=r"--check failed: .*www\.example\.net"):
        run([*flags, "--json", "--lb=www.example.net=none://192.0.2.1:80"])
    with pytest.raises(DnslbError, match="--check cannot be combined with --apply"):
        run([*flags, "--apply=b387be24e8e5"])


DELAYED_NAME = """
election = "singleton"
provider = "file"
verify-servers = "off"
[lb."db.example.org"]
endpoints = ["none://192.0.2.2:80", { monitor = "exec:///bin/false", address = "192.0.2.1" }]
up-after = "1h"
down-after = "30m"
"""


@pytest.mark.slow
def test_plan_shows_the_result_of_delays_without_waiting(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "example.org.zone").write_text(
        "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 192.0.2.53\ndb A 192.0.2.1\n"
    )
    (tmp_path / "dnslb.toml").write_text(DELAYED_NAME)
    flags = [f"--config={tmp_path}/dnslb.toml", f"--file-dir={tmp_path}", f"--state-dir={tmp_path}"]
    assert run([*flags, "--json"]) == 2
    plan = json.loads(capsys.readouterr().out)
    assert [change["after"] for change in plan["changes"]] == [["192.0.2.2"]]
    assert plan["notes"][-2:] == [
        "db.example.org: an address is published once it has been up for 1h (up-after)",
        "db.example.org: a failed address is withdrawn once it has been down for 30m (down-after)",
    ]


def test_skipping_delays_keeps_the_digests_that_a_cluster_compares(tmp_path: Path) -> None:
    (tmp_path / "dnslb.toml").write_text(DELAYED_NAME)
    config = load_config([f"--config={tmp_path}/dnslb.toml", f"--file-dir={tmp_path}"], {})
    undelayed = without_delays(config)
    assert undelayed.digest == config.digest
    [configured_lb], [lb] = config.loadbalancers, undelayed.loadbalancers
    assert lb.policy.up_after_s == lb.policy.down_after_s == 0
    assert load_balancer_digests(lb) == load_balancer_digests(configured_lb)
