"""Which namespace gets a name that has no stored declaration."""

from dataclasses import replace

import pytest

from dnslb.decide.steps import run_to_completion
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.events.refusal_text import refusal_report
from dnslb.discovery.names.admission import TableAdmission
from dnslb.discovery.names.alerts import refusal_problems
from dnslb.discovery.names.ownership import OwnershipEvidence
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.doubles.name_tables import DOMAIN, FILE, FRA_SOURCE, make_name_table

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


IN_FILE = DeclaringObject("", "", (WEB,), (Target(IP_B),))
STANDBY_IN_FILE = IN_FILE._replace(targets=(Target(IP_B, priority=1),))


class MixedTable:
    """A table with a cluster and a file, which stores each admission."""

    def __init__(self, file_priority=0):
        table = make_name_table(FRA_SOURCE, FILE)
        (template,) = table.templates
        cluster, file = template.sources
        patterns = tuple(replace(pattern, priority=file_priority) for pattern in file.patterns)
        template = replace(template, sources=(cluster, replace(file, patterns=patterns)))
        table = replace(table, templates=(template,))
        self.admission = TableAdmission(table, [table], ())
        self.stored = {}

    def admit(self, objects, file_objects, **evidence):
        """Return the namespaces of the name's declarations. None is a file that is unreadable."""
        readings = {FRA_SOURCE: objects} | ({} if file_objects is None else {FILE: file_objects})
        steps = self.admission.admit(
            self.stored, readings, lambda *_: "", OwnershipEvidence(**evidence)
        )
        self.stored = self.stored | run_to_completion(steps)
        return {claim.namespace for claim in self.stored.get(WEB, ())}


@pytest.mark.parametrize("file_objects", [[IN_FILE], None], ids=["read", "unreadable"])
def test_namespace_cannot_join_a_name_that_a_file_serves(file_objects):
    table = MixedTable()
    assert table.admit([], [IN_FILE], published={}) == {""}
    assert table.admit([SHOP], file_objects, published={WEB: {IP_A}}) == {""}
    (problem,) = refusal_problems(table.admission.refusals).values()
    assert f"cannot declare {WEB}: that name belongs to a targets file" in problem.sentence
    assert 'set the label "namespace"' in problem.step
    assert "belongs to a targets file" in refusal_report(table.admission.refusals[0]).text
    assert table.admit([SHOP], [IN_FILE._replace(namespace="shop")]) == {"shop"}
    assert not table.admission.refusals


@pytest.mark.parametrize(("file_object", "file_priority"), [(STANDBY_IN_FILE, 0), (IN_FILE, 1)])
def test_file_with_only_standbys_keeps_no_namespace_out(file_object, file_priority):
    table = MixedTable(file_priority)
    table.admit([], [file_object])
    assert table.admit([SHOP], [file_object]) == {"", "shop"}


def test_file_is_added_to_a_name_that_a_namespace_owns_or_has_reserved():
    table = MixedTable()
    table.admit([SHOP], [])
    assert table.admit([SHOP], [IN_FILE]) == {"", "shop"}
    assert table.admit([], [IN_FILE]) == {""}
    assert table.admit([SHOP], [IN_FILE], reserved={WEB: "shop"}) == {"", "shop"}


@pytest.mark.parametrize(
    ("published", "namespaces"), [({IP_A}, {"", "shop"}), ({IP_B}, {""}), (set(), {""})]
)
def test_free_name_goes_to_the_file_unless_dns_favours_the_namespace(published, namespaces):
    table = MixedTable()
    assert table.admit([SHOP], [IN_FILE], published={}) == set()
    assert table.admit([SHOP], [IN_FILE], published={WEB: published}) == namespaces
