"""``dnslb plan`` shows equal changes once on a terminal."""

from dataclasses import replace

import pytest

from dnslb.cli.zones.plan_changes import change_lines, unhealthy_lines
from tests.doubles.operations import ep, make_lb_view, make_status

SERVERS = {"192.0.2.1": "web1", "192.0.2.9": "web2"}
NAMES = [f"n{index:02}.example.org" for index in range(30)]
CHANGE = {
    "zone": "example.org",
    "type": "A",
    "before": ["192.0.2.1", "192.0.2.2"],
    "after": ["192.0.2.1", "192.0.2.9"],
    "state": "pending",
    "reason": "renumbered",
}
CHANGES = [{**CHANGE, "name": name} for name in NAMES]


def test_renumbering_is_shown_once():
    assert list(change_lines(CHANGES, SERVERS, should_fold=True))[:-1] == [
        "A records of 30 names: n00.example.org, n01.example.org, n02.example.org and 27 more",
        "    192.0.2.1  web1",
        "  - 192.0.2.2",
        "  + 192.0.2.9  web2",
        "  renumbered",
    ]


def test_script_gets_every_name_and_plain_addresses():
    lines = list(change_lines(CHANGES, SERVERS, should_fold=False))
    assert lines[::5] == [f"{name} A  (zone example.org)" for name in NAMES]
    assert lines[3::5] == ["  + 192.0.2.9"] * 30


@pytest.mark.parametrize("difference", [{"state": "held"}, {"after": []}, {"blocker": "zone x"}])
def test_different_change_is_not_folded(difference):
    changes = [*CHANGES, {**CHANGE, "name": "odd.example.org", **difference}]
    lines = change_lines(changes, {}, should_fold=True, find_blocker=lambda c: c.get("blocker", ""))
    assert "odd.example.org A  (zone example.org)" in lines


def test_failed_address_is_one_line_on_a_terminal():
    lbs = (make_lb_view(name, ep("tcp://192.0.2.1:80", "down")) for name in NAMES)
    status = replace(make_status(*lbs), server_by_address=SERVERS)
    (line,) = unhealthy_lines(status, should_fold=True)
    assert line.startswith("web1 (192.0.2.1) in n00.example.org, ")
    assert list(unhealthy_lines(status, should_fold=False))[20:] == [
        "10 more endpoints are unhealthy"
    ]
