"""Checks in journals up to 0.12.0 get the kind that those releases guessed."""

import json
from dataclasses import replace

import msgspec
import pytest

from dnslb.journal.codec.input_codec import EventDecoder
from dnslb.journal.codec.line_format import MonitorListLine, ReportLine, UnreadableLine
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Plan

URL_CHECK = Monitor("https", "192.0.2.1", 443, "/", 20, 10, "www.example.org")


def decoded_kinds(encoded_list: bytes) -> list[str]:
    decoder = EventDecoder(lambda zone, _: Plan(zone, (), 0))
    decoder.decode(MonitorListLine(0, msgspec.Raw(encoded_list)))
    votes = "u" * len(json.loads(encoded_list)["monitors"])
    event = decoder.decode(ReportLine(Now(0, 0, 0), "a", 0, (0, 0), votes))
    return [monitor.kind for monitor in event.report.monitors.monitors]


def without_kinds(*monitors: Monitor) -> bytes:
    document = msgspec.to_builtins(MonitorList(monitors))
    for fields in document["monitors"]:
        del fields["kind"], fields["has_own_expect"]
    return msgspec.json.encode(document)


@pytest.mark.parametrize(
    ("settings", "check", "page_kind"),
    [
        ({}, AutoCheck("https", 443), "website"),
        ({"timeout_s": 3}, AutoCheck("http", 80, 404, "https://example.com"), "website"),
        ({"expect": (200, 204)}, AutoCheck("https", 443), "website"),
        ({"expect": (200, 204), "timeout_s": 3}, AutoCheck("https", 443), "url"),
    ],
)
def test_checks_of_a_bare_address(settings: dict, check: AutoCheck, page_kind: str) -> None:
    endpoints = expand_check(template_endpoint("a.example", "192.0.2.1", **settings), check, "/")
    encoded_list = without_kinds(*(endpoint.monitor for endpoint in endpoints))
    assert decoded_kinds(encoded_list) == [page_kind, "port", "options"]


def test_explicit_checks() -> None:
    slow_tcp_check = Monitor("tcp", "192.0.2.1", 443, interval_s=5)
    encoded_list = without_kinds(URL_CHECK, replace(URL_CHECK, timeout_s=1), slow_tcp_check)
    assert decoded_kinds(encoded_list) == ["website", "url", "url"]


def test_recorded_kind_is_never_guessed_again() -> None:
    assert decoded_kinds(msgspec.json.encode(MonitorList((URL_CHECK,)))) == ["url"]


def test_invalid_old_check_makes_the_line_unreadable() -> None:
    with pytest.raises(UnreadableLine):
        decoded_kinds(without_kinds(URL_CHECK).replace(b"[200,299]", b"7"))
