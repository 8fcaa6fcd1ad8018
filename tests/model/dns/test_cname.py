"""CNAME targets as record values, and the plans that may contain them."""

import pytest

from dnslb.errors import InvalidValue, PlanRefused
from dnslb.model.balancers.loadbalancer import address_of, rtype_of
from dnslb.model.cname import to_target
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey

ZONE, NAME = "example.org", "www.example.org"


def creation_change(name: str, rtype: str, *values: str) -> RRsetChange:
    key = RRsetKey(name, rtype)
    return RRsetChange(key, None, RRset(key, 60, values), "a test", "health")


@pytest.mark.parametrize("text", ["1a.cdn.example", "1A.CDN.Example."])
def test_target_is_lower_case_with_a_final_dot(text):
    assert to_target(text) == address_of(text, "CNAME") == "1a.cdn.example."
    assert rtype_of(to_target(text)) == "CNAME"
    assert address_of(text, "A") is None


@pytest.mark.parametrize("text", ["192.0.2.1", "192.0.2.1.", "::1", "*.example", "https://a.b", ""])
def test_only_a_host_name_is_a_target(text):
    with pytest.raises(InvalidValue):
        to_target(text)


def test_plan_may_write_one_target():
    plan = Plan(ZONE, (creation_change(NAME, "CNAME", "a.example."),), 1)
    plan.validate({NAME})
    assert plan.changes[0].added == ("a.example.",)


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ([creation_change(NAME, "CNAME", "a.example.", "b.example.")], "exactly one target"),
        ([creation_change(NAME, "CNAME", "192.0.2.1")], "invalid addresses"),
        ([creation_change(NAME, "A", "a.example.")], "invalid addresses"),
        ([creation_change(ZONE, "CNAME", "a.example.")], "zone apex"),
        (
            [creation_change(NAME, "CNAME", "a.example."), creation_change(NAME, "A", "192.0.2.1")],
            "both",
        ),
    ],
)
def test_plan_with_an_invalid_cname_is_refused(changes, error):
    with pytest.raises(PlanRefused, match=error):
        Plan(ZONE, tuple(changes), 1).validate({NAME, ZONE})
