"""One team cannot take, freeze or crowd out another team's name."""

from __future__ import annotations

import pytest

from dnslb.model.balancers.discovered_names import (
    decode_declarations,
    encode_declarations,
    source_id,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.balancers.name_admission import DeclaringObject, admit
from tests.doubles.name_tables import AMS_SOURCE, DOMAIN, FILE, FRA_SOURCE, name_table

WEB, API = f"web.{DOMAIN}", f"api.{DOMAIN}"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def ingress(*hosts, addresses=A, namespace="shop", name="web", created="2026", **fields):
    targets = tuple(map(Target, addresses.split()))
    label = f"Ingress {namespace}/{name}" if name else ""
    return DeclaringObject(namespace, label, hosts, targets, created=created, **fields)


class Leader:
    """Stores each admission, in its stored form."""

    def __init__(self, *other_tables, configured_names=(), **limits):
        self.table = name_table(**limits)
        self.tables, self.configured_names = (self.table, *other_tables), configured_names
        self.stored_names, self.refusals, self.limit_error = {}, [], ""

    def read(self, fra=(), ams=(), file=()):
        """Return each name's addresses; None is a source that cannot be read."""
        objects_by_source = {FRA_SOURCE: fra, AMS_SOURCE: ams, FILE: file}
        readings = {
            source: objects for source, objects in objects_by_source.items() if objects is not None
        }
        names, self.refusals = admit(
            self.table,
            self.tables,
            self.stored_names,
            readings,
            self.configured_names,
            self._reserve,
        )
        self.stored_names = {
            n: decode_declarations(encode_declarations(d)) for n, d in names.items()
        }
        assert self.stored_names == names
        return {n: " ".join(sorted(t.host for d in names[n] for t in d.targets)) for n in names}

    def _reserve(self, name, old_declarations, new_declarations):
        return (
            self.limit_error
            if len(encode_declarations(new_declarations))
            > len(encode_declarations(old_declarations))
            else ""
        )

    @property
    def reasons(self):
        return [(refusal.label, refusal.reason, refusal.is_kept) for refusal in self.refusals]


def test_sources_of_one_namespace_and_files_are_merged():
    file_object = ingress(WEB, addresses=C, namespace="", name="")
    assert Leader().read(
        [ingress(WEB)], [ingress(WEB.upper() + ".", addresses=B)], [file_object]
    ) == {WEB: f"{A} {B} {C}"}


def test_names_outside_the_domain_are_not_declared():
    leader = Leader(name_table(domain=f"eu.{DOMAIN}"))
    hosts = ("www.example.org", DOMAIN, f"x{DOMAIN}", "*.example.org", f"a.eu.{DOMAIN}", WEB)
    assert leader.read([ingress(*hosts)]) == {WEB: A}
    assert leader.refusals == []


@pytest.mark.parametrize("is_first_stored", [True, False])
def test_name_stays_with_the_first_namespace_and_age_only_breaks_ties(is_first_stored):
    leader, older_ingress = Leader(), ingress(WEB, addresses=B, namespace="blog", created="2020")
    if is_first_stored:
        leader.read([ingress(WEB)])
    assert leader.read([ingress(WEB)], [older_ingress]) == {WEB: A if is_first_stored else B}
    owner, rival = ("shop", "blog") if is_first_stored else ("blog", "shop")
    reason = f"that name belongs to the namespace {owner}"
    assert leader.reasons == [(f"Ingress {rival}/web", reason, False)]


def test_name_passes_to_another_namespace_only_once_every_source_was_read():
    leader, rival = Leader(), ingress(WEB, addresses=B, namespace="blog")
    leader.read([ingress(WEB)])
    assert leader.read([rival], None) == {WEB: A}
    assert leader.read([rival]) == {WEB: B}


def test_configured_name_wins():
    leader = Leader(configured_names={WEB})
    assert leader.read([ingress(WEB, API)]) == {API: A}
    assert leader.reasons == [("Ingress shop/web", "that name is configured in [lb]", False)]


@pytest.mark.parametrize(
    "invalid_object",
    [
        ingress(API, error="its path is invalid"),
        ingress(API, f"*.{DOMAIN}"),
        ingress(API, f"_dnslb.{DOMAIN}"),
        ingress(API, f"a b.{DOMAIN}"),
    ],
)
@pytest.mark.parametrize("was_valid", [True, False])
def test_invalid_object_keeps_its_last_declaration_or_is_ignored(invalid_object, was_valid):
    leader = Leader()
    names_before = leader.read([ingress(WEB)] * was_valid)
    assert leader.read([invalid_object]) == names_before
    assert [(refusal.label, refusal.is_kept) for refusal in leader.refusals] == [
        (invalid_object.label, was_valid)
    ]


def test_unreadable_source_and_empty_status_keep_their_endpoints():
    leader = Leader()
    merged_names = leader.read([ingress(WEB)], [ingress(WEB, addresses=B)])
    assert (
        leader.read([ingress(WEB, addresses=""), ingress(API, addresses="", name="api")], None)
        == merged_names
    )


def test_name_is_undeclared_only_when_every_source_was_read():
    leader = Leader()
    leader.read([ingress(WEB)], [ingress(WEB, addresses=B)])
    assert leader.read([], [ingress(WEB, addresses=B)], None) == {WEB: B}
    assert leader.read([], [], None) == {WEB: B}
    assert leader.read() == {}


@pytest.mark.parametrize("limits", [{"names_max": 1}, {"namespace_names_max": 1}])
def test_limit_refuses_further_names_and_evicts_none(limits):
    leader, older_ingress = Leader(**limits), ingress(API, name="api", created="2020")
    leader.read([ingress(WEB)])
    assert leader.read([older_ingress, ingress(WEB, addresses=B)]) == {WEB: B}
    assert "has reached max-names" in leader.refusals[0].reason
    assert leader.read([older_ingress]) == {API: A}


def test_lowered_limit_evicts_nothing_and_spares_other_namespaces():
    leader = Leader()
    leader.read([ingress(WEB, API)])
    leader.table = name_table(namespace_names_max=1)
    leader.tables = (leader.table,)
    blog = ingress(f"blog.{DOMAIN}", namespace="blog")
    assert len(leader.read([ingress(WEB, API), blog])) == 3


def test_growth_without_room_keeps_the_stored_declaration():
    leader = Leader()
    leader.read([ingress(WEB)])
    leader.limit_error = "there is no room"
    assert leader.read([ingress(WEB, addresses=f"{A} {B}"), ingress(API, name="api")]) == {WEB: A}
    assert [refusal.is_kept for refusal in leader.refusals] == [True, False]
    assert leader.read([ingress(WEB, addresses=C)]) == {WEB: C}


def test_refused_replacement_does_not_undeclare_a_name():
    leader = Leader()
    leader.read([ingress(WEB)])
    leader.limit_error = "there is no room"
    assert leader.read([ingress(WEB, addresses=f"{A} {B}", name="renamed")]) == {WEB: A}


@pytest.mark.parametrize("changes_source", [False, True])
def test_name_keeps_its_endpoints_and_namespace_when_its_object_is_replaced(changes_source):
    leader, rival = Leader(), ingress(WEB, addresses=B, namespace="blog")
    leader.read([ingress(WEB)])
    successor = [ingress(WEB, addresses="", name="new")]
    fra, ams = ([rival], successor) if changes_source else (successor, [rival])
    assert leader.read(fra, ams) == leader.read(fra, ams) == {WEB: A}
    assert [declaration.label for declaration in leader.stored_names[WEB]] == ["Ingress shop/new"]
    assert leader.read([ingress(WEB, addresses="", namespace="blog")]) == {}


def test_invalid_object_keeps_its_declaration_when_the_url_of_its_source_is_edited():
    leader, edited_url = Leader(), f"{FRA_SOURCE}2"
    leader.read([ingress(WEB)], [ingress(WEB, addresses=B)])
    table = name_table(edited_url, AMS_SOURCE)
    readings = {
        edited_url: [ingress(WEB, error="its path is invalid")],
        AMS_SOURCE: [ingress(WEB, addresses=B)],
    }
    names, _ = admit(table, [table], leader.stored_names, readings, (), lambda *_: "")
    assert {declaration.source: declaration.targets[0].host for declaration in names[WEB]} == {
        source_id(edited_url): A,
        source_id(AMS_SOURCE): B,
    }


LIMIT_REFUSAL = ("Ingress blog/web", "the namespace has reached max-names-per-namespace (1)", False)


def with_full_namespace():
    """Return a leader, and the objects of a namespace at its limit that also wants `WEB`."""
    leader, blog_ingress = (
        Leader(namespace_names_max=1),
        ingress(API, addresses=C, namespace="blog", name="api"),
    )
    leader.read([blog_ingress])
    return leader, [blog_ingress, ingress(WEB, addresses=C, namespace="blog", created="2020")]


def test_namespace_at_its_limit_does_not_block_a_name_for_another():
    leader, blog_objects = with_full_namespace()
    assert leader.read(blog_objects, [ingress(WEB)]) == {API: C, WEB: A}
    assert leader.reasons == [LIMIT_REFUSAL]


def test_namespace_at_its_limit_does_not_keep_a_removed_declaration_in_effect():
    leader, blog_objects = with_full_namespace()
    leader.read(blog_objects[:1], [ingress(WEB)])
    new_name = f"new.{DOMAIN}"
    assert leader.read(blog_objects, [ingress(new_name)]) == {API: C, new_name: A}
    assert leader.reasons == [LIMIT_REFUSAL]


def test_namespace_at_its_limit_does_not_freeze_the_addresses_of_a_file():
    leader, blog_objects = with_full_namespace()
    for address in (A, B, B):
        file_object = ingress(WEB, addresses=address, namespace="", name="")
        assert leader.read(blog_objects, file=[file_object]) == {API: C, WEB: address}
        assert leader.reasons == [LIMIT_REFUSAL]


@pytest.mark.parametrize("in_both", [False, True])
def test_each_cluster_keeps_its_own_addresses_when_its_object_is_replaced(in_both):
    leader, standby, successor = (
        Leader(),
        ingress(WEB, addresses=B),
        ingress(WEB, addresses="", name="new"),
    )
    leader.read([ingress(WEB)], [standby])
    for _ in range(2):
        leader.read([successor], [successor if in_both else standby])
        assert {
            declaration.source: declaration.targets for declaration in leader.stored_names[WEB]
        } == {
            source_id(FRA_SOURCE): (Target(A),),
            source_id(AMS_SOURCE): (Target(B),),
        }


def test_name_stays_declared_when_its_object_is_replaced_by_an_invalid_one():
    leader, rival = Leader(), ingress(WEB, addresses=B, namespace="blog")
    leader.read([ingress(WEB, path="/ready")])
    invalid_object = ingress(WEB, API, addresses=C, name="new", error="its path is invalid")
    assert leader.read([invalid_object, rival]) == leader.read([invalid_object, rival]) == {WEB: A}
    assert [declaration.path for declaration in leader.stored_names[WEB]] == ["/ready"]
    assert leader.read([rival._replace(error="its path is invalid")]) == {}
