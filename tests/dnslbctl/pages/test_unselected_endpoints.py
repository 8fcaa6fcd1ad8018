"""Every view shows the selection's reason for leaving a healthy address out of DNS."""

from __future__ import annotations

import pytest

from dnslb.control.why import why_message
from dnslb.model.views.status import Status
from dnslbctl.pages.endpoints import endpoints_page
from dnslbctl.pages.why import why_page
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Terminal
from tests.decide.controller_sim import balancer, endpoint
from tests.decide.status.alerts.outage_setup import WWW, healthy_sim
from tests.dnslbctl.console.watch_events import snapshot

PIPE = Terminal(width=None, colour=False, unicode=True)
LAST = endpoint("tcp://198.51.100.1:80", priority=1)


def texts_of_last(status: Status, *, is_old_daemon: bool = False) -> tuple[str, str, str]:
    """Return what `why`, `endpoints` and the console show for `LAST`."""
    why, event = why_message(status, status.loadbalancers[WWW], status.at), snapshot(status)
    if is_old_daemon:
        del why["endpoints"][-1]["omission"]
        column = event["row"].index("omission")
        for values in (event["row"], *event["lbs"][WWW]["rows"]):
            del values[column:]
    model = ViewModel()
    model.apply(event)
    return (
        next(line for line in why_page(why, why["at"], PIPE) if line.startswith(LAST.address)),
        endpoints_page(why["endpoints"], why["at"], PIPE)[-1],
        model.dns_state(WWW, model.lbs[WWW].rows[-1]),
    )


def test_standby_is_shown_as_one() -> None:
    for text in texts_of_last(healthy_sim(balancer(WWW, "192.0.2.1", LAST)).status):
        assert "standby (priority 1)" in text


def test_address_over_the_size_limit_is_not_a_standby(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dnslb.decide.selection.desired.ADDRESSES_MAX", 1)
    first = endpoint("tcp://192.0.2.1:80", priority=1)
    for text in texts_of_last(healthy_sim(balancer(WWW, first, LAST)).status):
        assert "standby" not in text
        assert "over the limit" in text


def test_address_that_awaits_failback_approval_is_not_a_standby() -> None:
    worse = endpoint("tcp://192.0.2.1:80", priority=2)
    sim = healthy_sim(balancer(WWW, worse, LAST, failback="manual"))
    for vote in ("down", "up"):
        sim.vote_all({LAST.address: vote})
        sim.wait(10)
    assert sim.held()
    for text in texts_of_last(sim.status):
        assert "standby" not in text


def test_no_reason_is_guessed_if_an_older_daemon_sends_none() -> None:
    status = healthy_sim(balancer(WWW, "192.0.2.1", LAST)).status
    why, endpoints, console = texts_of_last(status, is_old_daemon=True)
    assert "  not in DNS  " in why
    assert endpoints.endswith(f"up but not published; see dnslbctl why {WWW}")
    assert console == "not in DNS"
