"""One team cannot take, freeze or crowd out another team's name."""

import random

import pytest

from dnslb.decide.steps import run_to_completion
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.names import admission, object_index
from dnslb.discovery.names.admission import TableAdmission
from dnslb.model.balancers.discovered_names import source_id
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FILE,
    FRA_SOURCE,
    admit_once,
    make_name_table,
)

WEB_NAME, API = f"web.{DOMAIN}", f"api.{DOMAIN}"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def make_ingress(*hosts, addresses=IP_A, namespace="shop", name="web", created_at="2026", **fields):
    targets = tuple(map(Target, addresses.split()))
    label = f"Ingress {namespace}/{name}" if name else ""
    return DeclaringObject(namespace, label, hosts, targets, created=created_at, **fields)


def entry_count(declarations):
    """Return the number of declarations and of their targets."""
    return sum(1 + len(declaration.targets) for declaration in declarations)


class AdmissionHarness:
    """Stores each admission."""

    def __init__(self, *other_tables, configured_names=(), **limits):
        self.table = make_name_table(**limits)
        self.tables, self.configured_names = (self.table, *other_tables), configured_names
        self.stored_names, self.refusals, self.limit_error = {}, [], ""
        self.restart()

    def restart(self):
        self._admission = TableAdmission(self.table, self.tables, self.configured_names)

    def admit_and_get_addresses(self, fra_objects=(), ams_objects=(), file_objects=()):
        """Return each name's addresses; None is a source that cannot be read."""
        objects_by_source = {FRA_SOURCE: fra_objects, AMS_SOURCE: ams_objects, FILE: file_objects}
        readable_by_source = {
            source: objects for source, objects in objects_by_source.items() if objects is not None
        }
        steps = self._admission.admit(self.stored_names, readable_by_source, self._reserve)
        all_names = self.stored_names | run_to_completion(steps)
        declarations_by_name = {name: entries for name, entries in all_names.items() if entries}
        self.refusals = self._admission.refusals
        self.stored_names = declarations_by_name
        return {
            name: " ".join(sorted(t.host for d in declarations_by_name[name] for t in d.targets))
            for name in declarations_by_name
        }

    def _reserve(self, name, old_declarations, new_declarations):
        has_grown = entry_count(new_declarations) > entry_count(old_declarations)
        return self.limit_error if has_grown else ""

    @property
    def refusal_summaries(self):
        return [(refusal.label, refusal.reason, refusal.is_kept) for refusal in self.refusals]


def test_sources_of_one_namespace_and_files_are_merged():
    file_object = make_ingress(WEB_NAME, addresses=IP_C, namespace="", name="")
    assert AdmissionHarness().admit_and_get_addresses(
        [make_ingress(WEB_NAME)],
        [make_ingress(WEB_NAME.upper() + ".", addresses=IP_B)],
        [file_object],
    ) == {WEB_NAME: f"{IP_A} {IP_B} {IP_C}"}


def test_names_outside_the_domain_are_not_declared():
    leader = AdmissionHarness(make_name_table(domain=f"eu.{DOMAIN}"))
    hosts = ("www.example.org", DOMAIN, f"x{DOMAIN}", "*.example.org", f"a.eu.{DOMAIN}", WEB_NAME)
    assert leader.admit_and_get_addresses([make_ingress(*hosts)]) == {WEB_NAME: IP_A}
    assert leader.refusals == []


@pytest.mark.parametrize("is_first_stored", [True, False])
def test_name_stays_with_the_first_namespace_and_age_only_breaks_ties(is_first_stored):
    leader, older_ingress = (
        AdmissionHarness(),
        make_ingress(WEB_NAME, addresses=IP_B, namespace="blog", created_at="2020"),
    )
    if is_first_stored:
        leader.admit_and_get_addresses([make_ingress(WEB_NAME)])
    assert leader.admit_and_get_addresses([make_ingress(WEB_NAME)], [older_ingress]) == {
        WEB_NAME: IP_A if is_first_stored else IP_B
    }
    owner, rival = ("shop", "blog") if is_first_stored else ("blog", "shop")
    reason = f"that name belongs to the namespace {owner}"
    assert leader.refusal_summaries == [(f"Ingress {rival}/web", reason, False)]


def test_name_leaves_its_namespace_only_once_every_source_was_read():
    leader, rival = AdmissionHarness(), make_ingress(WEB_NAME, addresses=IP_B, namespace="blog")
    leader.admit_and_get_addresses([make_ingress(WEB_NAME)])
    assert leader.admit_and_get_addresses([rival], None) == {WEB_NAME: IP_A}
    # It is undeclared first, so that the store can reserve it.
    assert leader.admit_and_get_addresses([rival]) == {}


def test_configured_name_wins():
    leader = AdmissionHarness(configured_names={WEB_NAME})
    assert leader.admit_and_get_addresses([make_ingress(WEB_NAME, API)]) == {API: IP_A}
    assert leader.refusal_summaries == [
        ("Ingress shop/web", "that name is configured in [lb]", False)
    ]


@pytest.mark.parametrize(
    ("host", "kind"),
    [
        (f"*.{WEB_NAME}", "wildcard"),
        (f"_dnslb.{DOMAIN}", "reserved"),
        (f"a b.{DOMAIN}", "invalid-host"),
    ],
)
def test_refused_host_does_not_freeze_the_other_hosts_of_its_object(host, kind):
    leader = AdmissionHarness()
    leader.admit_and_get_addresses([make_ingress(WEB_NAME)])
    moved_ingress = make_ingress(host, WEB_NAME, API, addresses=IP_B, uid="1")
    assert leader.admit_and_get_addresses([moved_ingress]) == {WEB_NAME: IP_B, API: IP_B}
    assert [(r.name, r.kind, r.uid) for r in leader.refusals] == [(host, kind, "1")]


def test_object_without_an_address_has_a_reason_that_needs_no_attention():
    leader = AdmissionHarness()
    assert leader.admit_and_get_addresses([make_ingress(WEB_NAME, addresses="")]) == {}
    assert [(r.kind, r.awaits_controller) for r in leader.refusals] == [("no-address", True)]


@pytest.mark.parametrize("was_valid", [True, False])
def test_invalid_object_keeps_its_last_declaration_or_is_ignored(was_valid):
    invalid_object = make_ingress(API, error="its path is invalid")
    leader = AdmissionHarness()
    names_before = leader.admit_and_get_addresses([make_ingress(WEB_NAME)] * was_valid)
    assert leader.admit_and_get_addresses([invalid_object]) == names_before
    assert [(refusal.label, refusal.is_kept) for refusal in leader.refusals] == [
        (invalid_object.label, was_valid)
    ]


def test_unreadable_source_and_empty_status_keep_their_endpoints():
    leader = AdmissionHarness()
    merged_names = leader.admit_and_get_addresses(
        [make_ingress(WEB_NAME)], [make_ingress(WEB_NAME, addresses=IP_B)]
    )
    assert (
        leader.admit_and_get_addresses(
            [make_ingress(WEB_NAME, addresses=""), make_ingress(API, addresses="", name="api")],
            None,
        )
        == merged_names
    )


def test_name_is_undeclared_only_when_every_source_was_read():
    leader = AdmissionHarness()
    leader.admit_and_get_addresses(
        [make_ingress(WEB_NAME)], [make_ingress(WEB_NAME, addresses=IP_B)]
    )
    assert leader.admit_and_get_addresses([], [make_ingress(WEB_NAME, addresses=IP_B)], None) == {
        WEB_NAME: IP_B
    }
    assert leader.admit_and_get_addresses([], [], None) == {WEB_NAME: IP_B}
    assert leader.admit_and_get_addresses() == {}


@pytest.mark.parametrize("limits", [{"names_max": 1}, {"namespace_names_max": 1}])
def test_limit_refuses_further_names_and_evicts_none(limits):
    leader, older_ingress = (
        AdmissionHarness(**limits),
        make_ingress(API, name="api", created_at="2020"),
    )
    leader.admit_and_get_addresses([make_ingress(WEB_NAME)])
    assert leader.admit_and_get_addresses(
        [older_ingress, make_ingress(WEB_NAME, addresses=IP_B)]
    ) == {WEB_NAME: IP_B}
    assert "has reached max-names" in leader.refusals[0].reason
    assert leader.admit_and_get_addresses([older_ingress]) == {API: IP_A}


def test_lowered_limit_evicts_nothing_and_spares_other_namespaces():
    leader = AdmissionHarness()
    leader.admit_and_get_addresses([make_ingress(WEB_NAME, API)])
    leader.table = make_name_table(namespace_names_max=1)
    leader.tables = (leader.table,)
    leader.restart()
    blog_ingress = make_ingress(f"blog.{DOMAIN}", namespace="blog")
    assert len(leader.admit_and_get_addresses([make_ingress(WEB_NAME, API), blog_ingress])) == 3


def test_growth_without_room_keeps_the_stored_declaration():
    leader = AdmissionHarness()
    leader.admit_and_get_addresses([make_ingress(WEB_NAME)])
    leader.limit_error = "there is no room"
    assert leader.admit_and_get_addresses(
        [make_ingress(WEB_NAME, addresses=f"{IP_A} {IP_B}"), make_ingress(API, name="api")]
    ) == {WEB_NAME: IP_A}
    assert [refusal.is_kept for refusal in leader.refusals] == [True, False]
    assert leader.admit_and_get_addresses([make_ingress(WEB_NAME, addresses=IP_C)]) == {
        WEB_NAME: IP_C
    }


def test_refused_replacement_does_not_undeclare_a_name():
    leader = AdmissionHarness()
    leader.admit_and_get_addresses([make_ingress(WEB_NAME)])
    leader.limit_error = "there is no room"
    assert leader.admit_and_get_addresses(
        [make_ingress(WEB_NAME, addresses=f"{IP_A} {IP_B}", name="renamed")]
    ) == {WEB_NAME: IP_A}


@pytest.mark.parametrize("changes_source", [False, True])
def test_name_keeps_its_endpoints_and_namespace_when_its_object_is_replaced(changes_source):
    leader, rival = AdmissionHarness(), make_ingress(WEB_NAME, addresses=IP_B, namespace="blog")
    leader.admit_and_get_addresses([make_ingress(WEB_NAME)])
    successor_objects = [make_ingress(WEB_NAME, addresses="", name="new")]
    fra_objects, ams_objects = (
        ([rival], successor_objects) if changes_source else (successor_objects, [rival])
    )
    assert (
        leader.admit_and_get_addresses(fra_objects, ams_objects)
        == leader.admit_and_get_addresses(fra_objects, ams_objects)
        == {WEB_NAME: IP_A}
    )
    assert [declaration.label for declaration in leader.stored_names[WEB_NAME]] == [
        "Ingress shop/new"
    ]
    assert (
        leader.admit_and_get_addresses([make_ingress(WEB_NAME, addresses="", namespace="blog")])
        == {}
    )


def test_invalid_object_keeps_its_declaration_when_the_url_of_its_source_is_edited():
    leader, edited_url = AdmissionHarness(), f"{FRA_SOURCE}2"
    leader.admit_and_get_addresses(
        [make_ingress(WEB_NAME)], [make_ingress(WEB_NAME, addresses=IP_B)]
    )
    table = make_name_table(edited_url, AMS_SOURCE)
    objects_by_url = {
        edited_url: [make_ingress(WEB_NAME, error="its path is invalid")],
        AMS_SOURCE: [make_ingress(WEB_NAME, addresses=IP_B)],
    }
    declarations_by_name, _ = admit_once(table, leader.stored_names, objects_by_url)
    assert {
        declaration.source: declaration.targets[0].host
        for declaration in declarations_by_name[WEB_NAME]
    } == {
        source_id(edited_url): IP_A,
        source_id(AMS_SOURCE): IP_B,
    }


LIMIT_REFUSAL = ("Ingress blog/web", "the namespace has reached max-names-per-namespace (1)", False)


def leader_with_full_namespace():
    """Return a leader, and the objects of a namespace at its limit that also wants `WEB_NAME`."""
    leader, blog_ingress = (
        AdmissionHarness(namespace_names_max=1),
        make_ingress(API, addresses=IP_C, namespace="blog", name="api"),
    )
    leader.admit_and_get_addresses([blog_ingress])
    return leader, [
        blog_ingress,
        make_ingress(WEB_NAME, addresses=IP_C, namespace="blog", created_at="2020"),
    ]


def test_namespace_at_its_limit_does_not_block_a_name_for_another():
    leader, blog_objects = leader_with_full_namespace()
    assert leader.admit_and_get_addresses(blog_objects, [make_ingress(WEB_NAME)]) == {
        API: IP_C,
        WEB_NAME: IP_A,
    }
    assert leader.refusal_summaries == [LIMIT_REFUSAL]


def test_namespace_at_its_limit_does_not_keep_a_removed_declaration_in_effect():
    leader, blog_objects = leader_with_full_namespace()
    leader.admit_and_get_addresses(blog_objects[:1], [make_ingress(WEB_NAME)])
    new_name = f"new.{DOMAIN}"
    assert leader.admit_and_get_addresses(blog_objects, [make_ingress(new_name)]) == {
        API: IP_C,
        new_name: IP_A,
    }
    leader.admit_and_get_addresses(blog_objects, [make_ingress(new_name)])
    assert leader.refusal_summaries == [LIMIT_REFUSAL]


def test_namespace_at_its_limit_does_not_freeze_the_addresses_of_a_file():
    leader, blog_objects = leader_with_full_namespace()
    for address in (IP_A, IP_B, IP_B):
        file_object = make_ingress(WEB_NAME, namespace="", name="")
        file_object = file_object._replace(targets=(Target(address, priority=1),))
        assert leader.admit_and_get_addresses(blog_objects, file_objects=[file_object]) == {
            API: IP_C,
            WEB_NAME: address,
        }
        assert leader.refusal_summaries == [LIMIT_REFUSAL]


@pytest.mark.parametrize("is_replaced_in_both", [False, True])
def test_each_cluster_keeps_its_own_addresses_when_its_object_is_replaced(is_replaced_in_both):
    leader, standby, successor = (
        AdmissionHarness(),
        make_ingress(WEB_NAME, addresses=IP_B),
        make_ingress(WEB_NAME, addresses="", name="new"),
    )
    leader.admit_and_get_addresses([make_ingress(WEB_NAME)], [standby])
    for _ in range(2):
        leader.admit_and_get_addresses([successor], [successor if is_replaced_in_both else standby])
        assert {
            declaration.source: declaration.targets for declaration in leader.stored_names[WEB_NAME]
        } == {
            source_id(FRA_SOURCE): (Target(IP_A),),
            source_id(AMS_SOURCE): (Target(IP_B),),
        }


def test_name_stays_declared_when_its_object_is_replaced_by_an_invalid_one():
    leader, rival = AdmissionHarness(), make_ingress(WEB_NAME, addresses=IP_B, namespace="blog")
    leader.admit_and_get_addresses([make_ingress(WEB_NAME, path="/ready")])
    invalid_object = make_ingress(
        WEB_NAME, API, addresses=IP_C, name="new", error="its path is invalid"
    )
    assert (
        leader.admit_and_get_addresses([invalid_object, rival])
        == leader.admit_and_get_addresses([invalid_object, rival])
        == {WEB_NAME: IP_A}
    )
    assert [declaration.path for declaration in leader.stored_names[WEB_NAME]] == ["/ready"]
    assert leader.admit_and_get_addresses([rival._replace(error="its path is invalid")]) == {}


def test_change_costs_the_same_beside_many_stored_and_refused_names(monkeypatch):
    leader = AdmissionHarness(namespace_names_max=100)
    crowd = make_ingress(*(f"n{i:03}.{DOMAIN}" for i in range(300)), namespace="blog", name="all")
    first = make_ingress(API, namespace="blog", created_at="2020")
    for _ in range(2):
        leader.admit_and_get_addresses([first, crowd])
    calls = []

    def spy_on(module, name):
        function = getattr(module, name)
        monkeypatch.setattr(module, name, lambda *args: calls.append(name) or function(*args))

    spy_on(object_index, "to_name")
    spy_on(admission, "_with_targets")
    assert WEB_NAME in leader.admit_and_get_addresses([first, crowd, make_ingress(WEB_NAME)])
    assert len(leader.refusals) == 201
    assert f"n099.{DOMAIN}" in leader.admit_and_get_addresses([crowd, make_ingress(WEB_NAME)])
    assert len(leader.refusals) == 200
    assert len(calls) < 10


def random_object(rng, namespace, name):
    hosts = rng.sample([f"{label}.{DOMAIN}" for label in "abcde*"], rng.randrange(1, 4))
    return make_ingress(
        *hosts,
        addresses=rng.choice(["", IP_A, IP_B, f"{IP_A} {IP_C}"]),
        namespace=namespace,
        name=name,
        created_at=rng.choice("123"),
        error=rng.choice(["", "", "", "its path is invalid"]),
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_admitting_only_the_changes_equals_admitting_everything(seed):
    rng = random.Random(seed)
    limits = {"names_max": rng.randrange(3, 6), "namespace_names_max": rng.randrange(1, 4)}
    leader, reference = AdmissionHarness(**limits), AdmissionHarness(**limits)
    sources = [{}, {}]
    for _ in range(60):
        objects = rng.choice(sources)
        key = (rng.choice(["shop", "blog", "pay"]), rng.choice("xy"))
        objects[key] = random_object(rng, *key) if rng.random() < 0.6 else None
        readings = [None if rng.random() < 0.05 else [*filter(None, s.values())] for s in sources]
        reference.restart()
        reference.admit_and_get_addresses(*readings)
        leader.admit_and_get_addresses(*readings)
        assert leader.stored_names == reference.stored_names
        assert {r[:3] for r in leader.refusals} == {r[:3] for r in reference.refusals}
