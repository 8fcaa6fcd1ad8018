"""Settings and monitor lists are journaled without their defaults, and read back unchanged."""

import json
from dataclasses import replace

import msgspec
import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.journal.codec.input_codec import EventDecoder, EventEncoder
from dnslb.journal.codec.line_format import from_bytes, to_bytes
from dnslb.journal.codec.omitted_defaults import encode_without_defaults
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer, Policy
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Plan
from dnslb.model.state.decision_settings import Settings
from tests.compat.schema import read_published_facts

URL_CHECK = Monitor("https", "192.0.2.1", 443, "/", 20, 10, "www.example.org")
"""A check that a journal without kinds would present as a website check."""


def settings_with(monitor: Monitor, policy: Policy) -> Settings:
    endpoints = (EndpointSpec(monitor, monitor.host),)
    return Settings((LoadBalancer("www.example.org", endpoints, policy),))


def read_back(settings: Settings) -> Settings:
    (line,) = EventEncoder().encode_event(SettingsChanged(settings), Now(0, 0, 0))
    decoder = EventDecoder(lambda zone, _: Plan(zone, (), 0))
    return decoder.decode(from_bytes(to_bytes(line))).settings


def test_monitor_is_stored_without_its_defaults() -> None:
    encoded_list = encode_without_defaults(MonitorList((Monitor("tcp", "192.0.2.1", 25),)))
    (stored_fields,) = json.loads(bytes(encoded_list))["monitors"]
    assert list(stored_fields) == [
        *("protocol", "host", "port", "expect", "hold", "dead_codes", "kind")
    ]


@pytest.mark.parametrize("kind", ["url", "paced-url", "website"])
def test_kind_is_not_guessed(kind: str) -> None:
    settings = settings_with(replace(URL_CHECK, kind=kind), Policy())
    assert read_back(settings) == settings


def test_share_is_not_taken_for_the_equal_default_count() -> None:
    (lb,) = read_back(settings_with(URL_CHECK, Policy(min_published=1.0))).loadbalancers
    assert lb.policy.min_share == 1


def omitted_facts(path: str, complete: object, stored: object) -> set[str]:
    """Return the schema's fact about the default of each field that ``stored`` lacks."""
    facts = set()
    if isinstance(complete, list):
        for complete_item, stored_item in zip(complete, stored, strict=True):
            facts |= omitted_facts(f"{path}[]", complete_item, stored_item)
    elif isinstance(complete, dict):
        for key, value in complete.items():
            if key in stored:
                facts |= omitted_facts(f"{path}.{key}", value, stored[key])
            else:
                facts.add(f"{path}.{key} defaults to {json.dumps(value)}")
    return facts


def test_later_releases_cannot_change_an_omitted_default() -> None:
    settings = settings_with(URL_CHECK, Policy())
    complete = json.loads(msgspec.json.encode(settings))
    stored = json.loads(bytes(encode_without_defaults(settings)))
    facts = omitted_facts("settings", complete, stored)
    assert "settings.loadbalancers[].policy.ttl defaults to 60" in facts
    assert facts <= read_published_facts("journal")
