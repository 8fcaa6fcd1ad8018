"""Which namespace gets a name that has no stored declaration."""

from __future__ import annotations

import pytest

from dnslb.decide.steps import run_to_completion
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.events.refusal_text import refusal_report
from dnslb.discovery.names.admission import TableAdmission
from dnslb.discovery.names.alerts import refusal_problems
from dnslb.discovery.names.ownership import OwnershipEvidence
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.doubles.name_tables import DOMAIN, FRA_SOURCE, make_name_table

WEB = f"web.{DOMAIN}"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"
STAGING = DeclaringObject("staging", "Ingress staging/web", (WEB,), (Target(IP_B),), created="2020")
SHOP = DeclaringObject("shop", "Ingress shop/web", (WEB,), (Target(IP_A),), created="2026")


@pytest.fixture
def admission():
    table = make_name_table(FRA_SOURCE)
    return TableAdmission(table, [table], ())


def admitted_namespaces(admission, objects, **evidence):
    readings = {FRA_SOURCE: objects}
    steps = admission.admit({}, readings, lambda *_: "", OwnershipEvidence(**evidence))
    return [claim.namespace for claim in run_to_completion(steps).get(WEB, ())]


def test_reserved_name_is_refused_until_the_reservation_ends(admission):
    assert (
        admitted_namespaces(admission, [STAGING], reserved={WEB: "shop"}, reserved_until={WEB: 600})
        == []
    )
    assert [refusal.reason for refusal in admission.refusals] == [
        (
            "that name is reserved for the namespace shop until 1970-01-01T00:10:00Z, ten minutes "
            "after it was last declared there"
        )
    ]
    (problem,) = refusal_problems(admission.refusals).values()
    assert f"wait, or run dnslbctl release {WEB}" in problem.step
    event_text = refusal_report(admission.refusals[0]).text
    assert "another namespace until 1970-01-01T00:10:00Z" in event_text
    assert "dnslbctl release" in event_text
    assert "shop" not in event_text
    assert admitted_namespaces(admission, [STAGING]) == ["staging"]


def test_reserved_name_returns_to_its_namespace(admission):
    assert admitted_namespaces(admission, [STAGING, SHOP], reserved={WEB: "shop"}) == ["shop"]


@pytest.mark.parametrize(
    ("published", "owner"), [({IP_A}, "shop"), ({IP_A, IP_B}, "staging"), (set(), "staging")]
)
def test_contested_name_waits_for_dns_which_counts_before_age(admission, published, owner):
    assert admitted_namespaces(admission, [STAGING, SHOP], published={}) == []
    assert (admission.contested_names, admission.refusals) == ({WEB}, [])
    assert admitted_namespaces(admission, [STAGING, SHOP], published={WEB: published}) == [owner]


def test_uncontested_name_does_not_wait_for_dns(admission):
    assert admitted_namespaces(admission, [SHOP], published={}) == ["shop"]
    assert not admission.contested_names
