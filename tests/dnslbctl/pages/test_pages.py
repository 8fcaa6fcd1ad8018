"""Individual parts of the output pages; `test_golden` compares whole pages."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from dnslb.api.codec import to_time
from dnslb.control import serializers
from dnslb.control.serializers import endpoint_chunks
from dnslb.control.why import why_message
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.cluster import ClusterView
from dnslb.model.operator_commands import OperatorState, Pause
from dnslb.model.views.status import MORE, NO_PROVIDER, Status, ZoneView
from dnslbctl.pages.changes import changes_page, last_write, no_changes_in_period
from dnslbctl.pages.endpoints import check_url, endpoints_page
from dnslbctl.pages.events import event_line
from dnslbctl.pages.headline import headline
from dnslbctl.pages.members import members_page
from dnslbctl.pages.overrides import overrides_page
from dnslbctl.pages.status import check_page, format_published_count, status_page
from dnslbctl.pages.why import balancer_lines, why_page
from dnslbctl.state.endpoint_filters import sort_endpoints
from dnslbctl.state.viewmodel import BalancerModel
from dnslbctl.text.display_terms import RenderContext, override_target
from dnslbctl.text.output import Terminal, sanitize, text_of, time_left
from tests.dnslbctl.pages.messages import status
from tests.dnslbctl.sample_data import SAMPLES, TROUBLE
from tests.doubles.operations import (
    ALONE,
    ANSWERED,
    INFO,
    NOW,
    WALL,
    change,
    ep,
    lb,
    make_status,
    row,
)

AT = to_time(NOW.wall)
FORCED = replace(ANSWERED, answered={RRsetKey("www.example.org", "A"): ("192.0.2.1", "192.0.2.9")})
"""The operator has forced 192.0.2.9 up, although it is down."""
UNASKED = replace(ANSWERED, is_answered=False, unverified="-verify-servers is off")
WIDE = Terminal(width=100, colour=False, unicode=True)


def endpoints(of: Status = TROUBLE) -> Any:
    return json.loads(b"".join(endpoint_chunks(of, NOW)))


@pytest.mark.parametrize(
    ("zones", "given", "word"),
    [
        ((ANSWERED,), {}, "HEALTHY"),
        ((replace(ANSWERED, is_answered=False),), {}, "UPDATING"),
        ((UNASKED,), {}, "UNVERIFIED"),
        ((UNASKED, ANSWERED), {}, "UNVERIFIED"),
        ((ANSWERED,), {"changes": (change(),)}, "UPDATING"),
        ((ANSWERED,), {"lease": None}, "UNVERIFIED"),
        ((), {"attention": (row("info", NO_PROVIDER),)}, "UNVERIFIED"),
        ((FORCED,), {}, "DEGRADED"),
    ],
)
def test_headline_reflects_what_name_servers_serve(
    zones: tuple[ZoneView, ...], given: dict[str, object], word: str
) -> None:
    live = lb("www.example.org", ep("tcp://192.0.2.1:80"), down_since={"192.0.2.9": WALL})
    shown = status(
        make_status(live, zones=dict(zip((live.zone, "b"), zones, strict=False)), **given)
    )
    assert status_page(shown, WIDE)[0] == f"dnslb here  [{word}]"
    assert check_page(shown, WIDE) == ["✓ no action required"]
    assert (" in DNS" in format_published_count(shown)) == (
        word in ("HEALTHY", "DEGRADED") or "changes" in given
    )


def test_down_addresses_still_served_are_reported_first() -> None:
    """ns2 still returns www's failed and withdrawn address, and api has no address."""
    www = lb("www.example.org", ep("tcp://192.0.2.1:80"), down_since={"192.0.2.2": WALL - 90})
    api = lb("api.example.org", ep("tcp://192.0.2.3:80"), down_since={"192.0.2.3": WALL - 30})
    both = {RRsetKey("www.example.org", "A"): ("192.0.2.1", "192.0.2.2")}
    answered = {**both, RRsetKey("api.example.org", "A"): ()}
    zones = {"example.org": replace(ANSWERED, answered=answered)}
    shown = status(make_status(www, api, zones=zones))
    assert shown["dead_in_dns"]["of"] == [
        {"name": "www.example.org", "addresses": ["192.0.2.2"], "since": to_time(WALL - 90)}
    ]
    told = "192.0.2.2 has been down for 1m30s but is in DNS for www.example.org"
    assert status_page(shown, WIDE)[4] == told
    told = "192.0.2.3 has been down for 30s but is still published for api.example.org"
    for zone in (UNASKED, replace(ANSWERED, silent=True)):
        unknown = status(make_status(www, api, zones={"example.org": zone}))
        assert status_page(unknown, WIDE)[4] == told


def paused(scope: str) -> OperatorState:
    return OperatorState(pauses={scope: Pause(scope, "provider moves", "lee", WALL, WALL + 600)})


@pytest.mark.parametrize(
    ("given", "cluster", "word"),
    [
        ({"attention": (row(),)}, ClusterView("candidate", 3, None, ()), "NO LEADER"),
        ({"attention": (row(),)}, ClusterView("removed", 3, None, ()), "ACTION REQUIRED"),
        ({"attention": (row(),)}, ClusterView("dry-run", 3, None, ()), "DRY RUN"),
        ({"attention": (row(),)}, ALONE, "ACTION REQUIRED"),
        ({"operator": paused("")}, ALONE, "PAUSED"),
        ({"operator": paused("www.example.org")}, ALONE, "DEGRADED"),
        ({"attention": (row("warning"),)}, ALONE, "ACTION REQUIRED"),
        ({"attention": (row("info"),)}, ALONE, "DEGRADED"),
    ],
)
def test_headline_word_summarizes_the_state(
    given: dict[str, Any], cluster: ClusterView, word: str
) -> None:
    of = make_status(lb("www.example.org", ep("tcp://192.0.2.1:80"), state="degraded"), **given)
    assert headline(status(of, cluster)).word == word


@pytest.mark.parametrize(
    ("desired", "label"),
    [("a.cdn.example.", "no CNAME record"), ("192.0.2.1", "no address records")],
)
def test_why_names_the_record_type_that_is_absent(desired: str, label: str) -> None:
    why = why_message(TROUBLE, TROUBLE.loadbalancers["www.example.org"], NOW)
    assert label in str(why_page({**why, "published": [], "desired": [desired]}, AT, WIDE))


def test_why_shows_each_vote_where_agents_differ() -> None:
    why: Any = why_message(TROUBLE, TROUBLE.loadbalancers["www.example.org"], NOW)
    vote = why["endpoints"][1]["votes"]["a2"]
    vote["vote"], vote["message"] = "up", ""
    shown = why_page(why, AT, WIDE)
    place = shown.index("  3 of 3 agents say down (connection refused)")
    assert shown[place + 1 : place + 4] == [
        "    a1  ✗ down  2.0s ago  connection refused",
        "    a2  ✓ up    2.0s ago",
        "    a3  ✗ down  2.0s ago  connection refused",
    ]
    everything = why_page(why, AT, WIDE, in_past=True)
    assert sum(line.startswith("    a2 ") for line in everything) == 3


def test_control_characters_are_escaped_in_every_field() -> None:
    """Every string in every response is replaced by one that would clear the screen."""

    def poisoned(value: Any, key: str = "") -> Any:
        if isinstance(value, dict):
            return {k: poisoned(v, k) for k, v in value.items()}
        if isinstance(value, list):
            return [poisoned(v, key) for v in value]
        words = {"severity", "state", "role", "suffrage", "vote", "counts_as"}
        orders = key == "kind" and value in ("drain", "force-up", "force-down")
        times = isinstance(value, str) and value.endswith("Z") and value[:2] == "20"
        if not isinstance(value, str) or key in words or orders or times:
            return value
        return value + "\x1b[2J"

    why = why_message(TROUBLE, TROUBLE.loadbalancers["www.example.org"], NOW)
    lines = [
        *status_page(poisoned(status()), WIDE),
        *endpoints_page(poisoned(endpoints()), AT, WIDE),
        *changes_page(poisoned([serializers.change_message(c) for c in TROUBLE.changes]), AT, WIDE),
        *overrides_page(poisoned(serializers.active_command_messages(TROUBLE)), AT, WIDE),
        *members_page(poisoned(serializers.member_messages(ALONE)), WIDE),
        *why_page(poisoned(why), AT, WIDE),
    ]
    assert any("\\x1b[2J" in line for line in lines)
    assert [line for line in lines if line != sanitize(line)] == []


def test_closed_startup_gate_is_not_healthy() -> None:
    live = lb("www.example.org", ep("tcp://192.0.2.1:80"))
    shown = status(make_status(live, zones={live.zone: ANSWERED}, gate="nothing is withdrawn yet"))
    assert headline(shown).word == "STARTING"


def test_untested_reload_is_not_healthy() -> None:
    live = lb("www.example.org", ep("tcp://192.0.2.1:80"))
    untested = row("info", "reload-untested", "zone files")
    shown = status(make_status(live, zones={live.zone: ANSWERED}, attention=(untested,)))
    assert headline(shown).word == "UNVERIFIED"


def test_serial_increment_is_not_shown_as_the_last_write() -> None:
    written: Any = {"name": "www.example.org", "type": "A", "applied_at": AT, "published_at": None}
    assert last_write([written], str)
    assert last_write([written | {"serial_only": True}], str) == []


def test_unreachable_voter_is_not_healthy() -> None:
    live = lb("www.example.org", ep("tcp://192.0.2.1:80"))
    shown = status(make_status(live, zones={live.zone: ANSWERED}))
    lost: Any = {"id": "b", "self": False, "suffrage": "voter", "reached": False}
    assert headline(shown).word == "HEALTHY"
    assert headline(shown, [lost]) == ("DEGRADED", "warn", "Unreachable voters: b.")


@pytest.mark.parametrize(("gate", "word"), [("no reports", "STARTING"), (None, "UNVERIFIED")])
def test_unknown_health_is_not_shown_as_zero_up(gate: str | None, word: str) -> None:
    unknown = lb("www.example.org", ep("tcp://192.0.2.1:80", "unknown"), state="unknown")
    page = "\n".join(status_page(status(make_status(unknown, gate=gate)), WIDE))
    assert f"[{word}]" in page
    assert "1, health unknown" in page
    assert "? of 1" in page
    assert "0 of 1 up" not in page


@pytest.mark.parametrize(
    ("primary", "reason"),
    [
        ("up", "standby (priority 1); priority 0 is active"),
        ("down", "up but not published; see dnslbctl why www.example.org"),
    ],
)
def test_healthy_endpoint_outside_dns_shows_the_real_reason(primary: Any, reason: str) -> None:
    first = ep("tcp://192.0.2.1:80", primary, published=True)
    rows = endpoints(make_status(lb("www.example.org", first, ep("tcp://192.0.2.2:80"))))
    rows[1].update(priority=1, published=False)
    if primary == "up":
        rows[1]["omission"] = "standby (priority 1)"
    pipe = Terminal(width=None, colour=False, unicode=True)
    assert endpoints_page(rows, AT, pipe)[-1].endswith(reason)
    assert endpoints_page(rows[1:], AT, pipe, unfiltered=rows)[-1].endswith(reason)


def test_failing_check_sorts_first_while_health_is_unknown() -> None:
    both = (ep(f"tcp://192.0.2.{n}:80", "unknown") for n in (1, 2))
    rows = endpoints(make_status(lb("www.example.org", *both)))
    rows[1]["votes"] = {"a1": {"vote": "down"}}
    assert [one["address"] for one in sort_endpoints(rows, ["state"])] == ["192.0.2.2", "192.0.2.1"]


@pytest.mark.parametrize(("seconds", "text"), [(7195, "1h59m"), (299, "4m59s"), (5.5, "5s")])
def test_time_left_is_not_rounded_down_by_a_whole_unit(seconds: float, text: str) -> None:
    assert time_left(seconds) == text


@pytest.mark.parametrize(
    ("blocked", "expected"),
    [("www.example.org", ["CANNOT FAIL OVER: denied; grant it"]), ("api.example.org", [])],
)
def test_why_shows_the_blockers_of_its_name(blocked: str, expected: list[str]) -> None:
    blockers = {RRsetKey(blocked, rtype): Blocker("denied", "grant it") for rtype in ("A", "AAAA")}
    of = replace(TROUBLE, zones={"example.org": replace(ANSWERED, blockers=blockers)})
    shown = why_page(why_message(of, of.loadbalancers["www.example.org"], NOW), AT, WIDE)
    assert [line for line in shown if "FAIL OVER" in line] == expected


@pytest.mark.parametrize(("ttl_before", "shown"), [(60, "zone serial only"), (300, "ttl 60")])
def test_serial_increment_is_not_shown_as_a_ttl_change(ttl_before: int, shown: str) -> None:
    view = change(before=("192.0.2.1",), cause="drift", ttl_before=ttl_before)
    _, line = changes_page([serializers.change_message(view)], AT, WIDE)
    assert shown in line


def test_service_check_is_shown_with_its_scheme_only_on_request() -> None:
    view = ep("tcp://192.0.2.1:3306")
    monitor = replace(view.endpoint.monitor, service="mysql")
    view = view._replace(endpoint=replace(view.endpoint, monitor=monitor))
    status = make_status(lb("db.example.org", view))
    plain, named = (
        json.loads(b"".join(endpoint_chunks(status, NOW, services=services)))[0]
        for services in (False, True)
    )
    assert named == {**plain, "service": "mysql"}
    assert "service" not in plain
    assert check_url(named) == "mysql://192.0.2.1:3306"


def test_override_target_is_the_label_or_the_subject_from_an_older_daemon() -> None:
    order: Any = {"subject": "tcp://192.0.2.7:80"}
    assert override_target(order) == "tcp://192.0.2.7:80"
    assert override_target({**order, "label": "192.0.2.7"}) == "192.0.2.7"


def test_voter_that_has_not_responded_since_the_election_degrades_the_headline() -> None:
    status: Any = serializers.status_message(
        INFO, make_status(lb("www.example.org", ep("tcp://192.0.2.1:80"))), ALONE, NOW
    )
    status["election"] = "raft"
    voter: Any = {"id": "c", "self": False, "suffrage": "voter"}
    assert headline(status, [voter]).word == "HEALTHY", "older daemons omit `reached`"
    voter["reached"] = None
    assert headline(status, [voter]).word == "DEGRADED"


def test_refused_change_is_listed_once_with_its_error_below() -> None:
    why = why_message(TROUBLE, TROUBLE.loadbalancers["www.example.org"], NOW)
    failed = next(one for one in why["changes"] if one["state"] == "failed")
    failed["reason"] = "withdraws 192.0.2.2: 1 of 2 addresses healthy"
    changes: Any = [{**failed, "state": "pending"}, failed]
    page = " ".join(" ".join(changes_page(changes, AT, WIDE)).split())
    assert page.count("192.0.2.2") == page.count("the provider refuses the key") == 1
    assert "pending" in page
    assert "refuses" not in str(changes_page(changes, AT, WIDE, ["the provider refuses the key"]))


def test_empty_period_mentions_older_unfinished_changes() -> None:
    assert "2 older changes are still pending or held" in no_changes_in_period(status(TROUBLE))


def test_rejected_change_is_not_offered_for_rejection_again() -> None:
    held = serializers.change_message(replace(TROUBLE.changes[0], state="held"))
    page = " ".join(changes_page([held], to_time(WALL), WIDE, rejected={held["id"]}))
    assert f"dnslbctl approve {held['id']}" in page
    assert "rejected" in page
    assert "dnslbctl drop" not in page


@pytest.mark.parametrize(
    ("cause", "ending"),
    [("server-silent", " (see the alert above)"), ("zone-errors", ": it refused")],
)
def test_zone_row_omits_an_error_that_its_root_cause_shows(cause: str, ending: str) -> None:
    zone = replace(ANSWERED, error="it refused", failures=2)
    shown = status(make_status(zones={zone.name: zone}))
    root = {"severity": "critical", "since": shown["at"], "sentence": "", "next": "", "about": {}}
    shown["attention"] = [
        {**root, "kind": cause, "subject": "cause"},
        {**root, "kind": "zone-error", "subject": zone.name, "part_of": "cause"},
    ]
    assert f"the last 2 attempts failed{ending}" in " ".join(
        " ".join(status_page(shown, WIDE)).split()
    )


def test_withdrawal_blocked_by_a_zone_error_is_not_shown_as_none_pending() -> None:
    www = lb("www.example.org", ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80"))
    www = replace(www, state="degraded", desired=("192.0.2.1",))
    shown = status(make_status(www, zones={www.zone: ANSWERED}))
    assert "failover is blocked for 1 name" in _status_text(shown)
    del shown["withdrawing"]
    assert "none pending" in _status_text(shown), "an older daemon"
    shown["zones"][0]["error"] = "connection refused"
    assert "blocked for www.example.org by a provider error" in _status_text(shown)
    alert = {"severity": "critical", "since": shown["at"], "sentence": "", "next": "", "about": {}}
    shown["attention"] = [
        {**alert, "kind": "server-silent", "subject": "the DNS server"},
        {**alert, "kind": "zone-error", "subject": www.zone, "part_of": "the DNS server"},
    ]
    assert "www.example.org because the DNS server is unreachable" in _status_text(shown)


def test_rejected_change_is_not_counted_as_held_for_approval() -> None:
    shown = status(make_status(lb("www.example.org", ep("tcp://192.0.2.1:80"))))
    alert = {"severity": "info", "since": shown["at"], "sentence": "", "next": "", "about": {}}
    shown["attention"] = [{**alert, "kind": "dropped", "subject": "5f1c9a02"}]
    shown["held_changes"] = 1
    assert "changes 1 rejected;" in _status_text(shown)
    shown["held_changes"] = 3
    assert "changes 2 held for approval, 1 rejected;" in _status_text(shown)


def test_rejected_changes_beyond_the_alert_limit_are_not_counted_as_held() -> None:
    shown = status(make_status(lb("www.example.org", ep("tcp://192.0.2.1:80"))))
    alert = {"severity": "info", "since": shown["at"], "sentence": "", "next": "", "about": {}}
    subjects = [*(f"{number:08x}" for number in range(100)), MORE]
    shown["attention"] = [{**alert, "kind": "dropped", "subject": one} for one in subjects]
    shown["held_changes"] = 500
    assert "changes 500 rejected;" in _status_text(shown)
    shown["attention"].append({**alert, "kind": "held-withdrawal", "subject": "5f1c9a02"})
    assert "changes 1 held for approval, 499 rejected;" in _status_text(shown)
    shown["attention"].append({**alert, "kind": "held-withdrawal", "subject": MORE})
    assert "changes 500 held for approval;" in _status_text(shown)


def _status_text(shown: Any) -> str:
    return " ".join(" ".join(status_page(shown, WIDE)).split())


@pytest.mark.parametrize("sample", SAMPLES)
def test_status_of_an_older_daemon_is_shown_without_the_optional_keys(sample: str) -> None:
    shown = status(SAMPLES[sample].status)
    for key in ("dns", "dead_in_dns", "asked_zones", "overrides", "overrides_total"):
        del shown[key]
    for alert in shown["attention"]:
        del alert["about"], alert["part_of"]
    page = status_page(shown, WIDE)
    assert page[0].startswith("dnslb here  [")
    assert check_page(shown, WIDE)


def test_last_write_shows_the_propagation_time_without_earlier_delays() -> None:
    delayed = change(
        state="published", created_wall=WALL - 21, applied_wall=WALL - 1, published_wall=WALL - 0.75
    )
    line = last_write([serializers.change_message(delayed)], lambda _: "1s")
    assert text_of(line) == "1s ago: www.example.org A, published 0.25 s later"


def test_headline_gives_the_reason_for_unknown_health_if_the_names_share_one() -> None:
    why = "waiting 3 s for the addresses to stay up (up-after)"
    shown = status(SAMPLES["well"].status)
    waiting = {"name": "a.org", "state": "unknown", "sentence": why, "frozen": None}
    shown["loadbalancers"]["unknown"], shown["troubled"] = 1, [waiting]
    assert headline(shown) == ("UNVERIFIED", "warn", f"a.org: {why}.")
    shown["loadbalancers"]["unknown"] = 2
    assert headline(shown).detail == "2 names are not known to be healthy; see below."
    shown["troubled"].append(waiting | {"name": "b.org"})
    assert headline(shown).detail == f"For 2 names: {why}."


def test_health_event_names_its_load_balancer() -> None:
    message = "tcp://192.0.2.1:80: health check passed"
    event = {"at": AT, "kind": "verdict", "message": message, "lb": "www.example.org"}
    assert event_line(event, AT, WIDE).endswith(f"  www.example.org endpoint {message}")


def test_status_shows_that_a_healthy_name_has_other_addresses_in_dns() -> None:
    old = lb("www.example.org", ep("tcp://192.0.2.1:80"), published=("192.0.2.9",))
    held = change(state="held", before=("192.0.2.9",), after=("192.0.2.1",))
    shown = status(make_status(old, changes=(held,)))
    page = status_page(
        shown,
        Terminal(width=200, colour=False, unicode=True),
        (),
        [serializers.change_message(held)],
    )
    rows = [" ".join(line.split()) for line in page]
    assert "names 1 healthy; www.example.org has a change awaiting approval" in rows
    assert "endpoints 1 of 1 up" in rows
    (records,) = (one for one in rows if one.startswith("records "))
    assert records.endswith("; approval would add 192.0.2.1 and withdraw 192.0.2.9")


def test_status_calls_a_rejected_change_rejected() -> None:
    www, held = lb("www.example.org", ep("tcp://192.0.2.1:80")), change(state="held")
    shown = status(make_status(www, changes=(held,)))
    rejection = {**status()["attention"][0], "kind": "dropped", "subject": held.id}
    shown["attention"] = [rejection]
    page = status_page(shown, WIDE, (), [serializers.change_message(held)])
    assert "1 healthy; www.example.org has a rejected change" in "\n".join(page)


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        ("pending", "up; the DNS update that adds it is pending"),
        ("held", "up but not published; see dnslbctl why www.example.org"),
    ],
)
def test_endpoint_about_to_be_published_is_not_shown_as_a_fault(state: str, reason: str) -> None:
    rows = endpoints(make_status(lb("www.example.org", ep("tcp://192.0.2.1:80", published=False))))
    adds = serializers.change_message(change(state=state, before=(), after=("192.0.2.1",)))
    pipe = Terminal(width=None, colour=False, unicode=True)
    assert endpoints_page(rows, AT, pipe, changes=[adds])[-1].endswith(reason)


def test_headline_blames_a_name_server_only_if_one_is_known_to_lag() -> None:
    shown = status(make_status(lb("www.example.org", ep("tcp://192.0.2.1:80"))))
    shown["dns"] = "unanswered"
    assert headline(shown).detail.endswith("not yet verified on all name servers.")
    shown["zones"][0]["lagging"] = [{"server": "192.0.2.53:53"}]
    assert headline(shown).detail.endswith("a name server does not return the records yet.")


def test_endpoint_count_does_not_imply_that_the_others_are_unknown() -> None:
    both = ep("tcp://192.0.2.1:80"), ep("tcp://192.0.2.2:80", "down")
    shown = status(make_status(lb("www.example.org", *both, state="unknown")))
    assert "1 of 2 up, 1 down or unknown" in "\n".join(status_page(shown, WIDE))


def test_why_and_the_console_name_the_declaring_objects() -> None:
    origins = (("Ingress shop/web", "k8s://*/ingresses"), ("", "/names.json"))
    view = replace(TROUBLE.loadbalancers["www.example.org"], declared_by=origins)
    shown = why_page(why_message(TROUBLE, view, NOW), AT, WIDE)
    place = shown.index("declared by  Ingress shop/web in k8s://*/ingresses")
    assert shown[place + 1].strip() == "/names.json"
    model = BalancerModel(view.name, serializers.watch_lb_fields(view), [])
    lines = map(text_of, balancer_lines(model, (), RenderContext(WIDE)))
    assert "declared by  Ingress shop/web in k8s://*/ingresses, /names.json" in lines
