"""A published name is checked for a minute after it is undeclared (`votes.md` 3.19)."""

from dataclasses import replace

import pytest

from dnslb.decide.health.lingering_names import LINGER_S, LingeringNames
from tests.decide.controller_sim import make_balancer, settings
from tests.doubles.name_tables import DOMAIN, FRA_SOURCE, make_name_table

TABLES = (make_name_table(FRA_SOURCE),)
EMPTY = settings(name_tables=TABLES)


def declared(label, count=1):
    addresses = (f"10.0.{i // 250}.{i % 250 + 1}" for i in range(count))
    return replace(make_balancer(f"{label}.{DOMAIN}", *addresses), table="table")


def with_names(*lbs):
    return replace(EMPTY, loadbalancers=lbs)


def is_published(name):
    return ("10.0.0.1",)


def test_checks_end_a_minute_after_the_declaration_whatever_else_changes():
    names = LingeringNames()
    old = with_names(declared("shop"))
    for now_mono in (0, LINGER_S - 1):
        old = names.add_to(EMPTY, old, is_published, now_mono)
        assert old.monitors == with_names(declared("shop")).monitors
        assert names.due_mono == LINGER_S
    assert names.add_to(EMPTY, old, is_published, LINGER_S) == EMPTY


def test_name_that_returns_is_checked_only_as_declared():
    names = LingeringNames()
    absent = names.add_to(EMPTY, with_names(declared("shop", 2)), is_published, 0)
    returned = with_names(declared("shop"))
    assert names.add_to(returned, absent, is_published, 1) == returned


@pytest.mark.parametrize(
    ("lb", "new_settings", "owned"),
    [
        (make_balancer("www.example.org", "10.0.0.1"), EMPTY, is_published),
        (declared("shop"), EMPTY, lambda name: None),
        (declared("shop"), settings(), is_published),
        (declared("shop"), with_names(declared("blog", 1000)), is_published),
    ],
    ids=["configured", "never published", "table removed", "no room"],
)
def test_other_names_lose_their_checks_at_once(lb, new_settings, owned):
    assert not LingeringNames().add_to(new_settings, with_names(lb), owned, 0).lingering
