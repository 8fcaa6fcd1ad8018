"""A team's ordinary changes page only if clients are affected (`votes.md` 3.19)."""

from dataclasses import replace

import pytest

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_titles import alert_title
from dnslb.discovery.kubernetes.advice import SourceProblem, request_problem
from dnslb.discovery.kubernetes.source_url import parse_url
from dnslb.discovery.names.waiting_claims import CLAIMS_BYTES_MAX, claim_changes
from dnslb.errors import KubernetesRefusal
from dnslb.incidents.resolution import unresolved_reason
from dnslb.model.balancers.discovered_names import Discovered
from tests.discovery.platform_sim import IP_A, IP_B, WEB, PlatformSim, make_object
from tests.doubles.name_tables import FRA_SOURCE, make_declaration, make_name_table

ROUTES = "k8s://*/httproutes?site=fra"
STANDBY = "k8s://*/ingresses?context=ams&priority=1"
FORBIDDEN = SourceProblem("forbidden", "grant access")


@pytest.mark.parametrize(
    ("source", "check", "other_object", "other_paths"),
    [
        (ROUTES, "http:80/", make_object(IP_A, kind="HTTPRoute"), []),
        (ROUTES, "http:80/", make_object(IP_A, kind="HTTPRoute", path="/own"), ["/own"]),
        (ROUTES, "http:80/", make_object(IP_B, kind="HTTPRoute"), ["/"]),
        (ROUTES, "http:81/", make_object(IP_A, kind="HTTPRoute"), ["/"]),
        (ROUTES, "tcp:80", make_object(IP_A, kind="HTTPRoute"), [""]),
        (f"{ROUTES}&context=ams", "http:80/", make_object(IP_A, kind="HTTPRoute"), ["/"]),
        (f"{FRA_SOURCE}&selector=x", "http:80/", make_object(IP_A), ["/"]),
    ],
)
async def test_path_is_inherited_only_from_another_kind_at_the_same_server(
    source, check, other_object, other_paths
):
    table = make_name_table(FRA_SOURCE)
    sources = table.templates[0].sources + make_name_table(source, check=check).templates[0].sources
    platform = PlatformSim(
        replace(table, templates=(replace(table.templates[0], sources=sources),))
    )
    platform.sources[0].objects = [make_object(IP_A, path="/healthz")]
    platform.sources[1].objects = [other_object]
    await platform.run(2)
    endpoints = platform.sim.status.loadbalancers[WEB].endpoints
    assert [view.endpoint.monitor.path for view in endpoints] == ["/healthz", *other_paths]


@pytest.mark.slow
@pytest.mark.parametrize(("scope", "is_held"), [("blog", False), ("shop", True), ("*", True)])
async def test_unreadable_source_holds_only_the_names_that_it_could_declare(scope, is_held):
    platform = PlatformSim(make_name_table(FRA_SOURCE, f"k8s://{scope}/ingresses?site=ams"))
    platform.sources[0].objects = [make_object(IP_A)]
    await platform.run(10)
    platform.sources[1].problem = FORBIDDEN
    platform.sources[0].objects = []
    await platform.run(630, step_s=30)
    assert (WEB in platform.sim.status.loadbalancers) == is_held
    assert not platform.sim.state.reservations


@pytest.mark.parametrize("scope", ["blog", "*"])
def test_advice_for_a_forbidden_source_allows_for_a_deleted_namespace(scope):
    url = f"k8s://{scope}/ingresses"
    problem = request_problem(url, parse_url(url), KubernetesRefusal("forbidden", 403))
    assert ("was deleted, remove this source" in problem.step) == (scope == "blog")


async def move_host(claimed_standby=IP_B):
    """Move the host to another namespace, the primary cluster first. DNS then has the standby."""
    platform = PlatformSim(make_name_table(FRA_SOURCE, STANDBY))
    primary, standby = platform.sources
    primary.objects = [make_object(IP_A, "old")]
    standby.objects = [make_object(IP_B, "old")]
    await platform.run(10)
    primary.objects = [make_object(IP_A)]
    await platform.run(10)
    standby.objects = [make_object(claimed_standby)]
    await platform.run(120, step_s=20)
    assert (platform.sim.dns(WEB), platform.pages) == ((IP_B,), [])
    return platform


@pytest.mark.parametrize("claimed_standby", [IP_B, "192.0.2.3"])
async def test_reserved_name_that_is_claimed_pages_while_its_records_are_down(claimed_standby):
    platform = await move_host(claimed_standby)
    platform.status_by_address = {IP_A: 503}
    await platform.run(4)
    assert not platform.pages
    platform.status_by_address = {IP_B: 503}
    await platform.run(4)
    (page,) = platform.pages
    assert f"is down ({IP_B})" in page
    (alert,) = (alert for alert in platform.sim.status.attention if alert.severity == "critical")
    assert alert_title(alert.kind, alert.severity) == "reserved name is down"
    assert f"dnslbctl release {WEB}" in page
    assert platform.sim.dns(WEB) == (IP_B,)


@pytest.mark.slow
async def test_page_outlasts_a_restart_with_unreadable_sources_and_ends_with_the_release():
    platform = await move_host()
    platform.status_by_address = {IP_B: 503}
    for source in platform.sources:
        source.problem = FORBIDDEN
    platform.restart()
    await platform.run(4)
    assert len(platform.pages) == 1
    for source in platform.sources:
        source.problem = None
    assert platform.sim.command("release", WEB).ok
    await platform.run(20)
    assert (platform.sim.dns(WEB), platform.pages) == ((IP_A,), [])
    assert (list(platform.sim.state.declarations), platform.sim.state.claims) == ([WEB], {})


@pytest.mark.slow
async def test_reserved_name_that_is_no_longer_claimed_does_not_page():
    platform = await move_host()
    platform.status_by_address = {IP_B: 503}
    for source in platform.sources:
        source.objects = []
    await platform.run(4)
    assert (platform.pages, platform.sim.state.discovered) == ([], Discovered())


def test_claim_beyond_the_limit_displaces_no_smaller_one():
    small = make_declaration(FRA_SOURCE, IP_A)
    claims = {"a": (small._replace(path="/" * CLAIMS_BYTES_MAX),), "b": (small,)}
    assert list(claim_changes(claims, {}, claims, ())) == ["b"]


async def test_copy_is_named_to_the_operator_but_not_to_the_owner():
    platform = PlatformSim(make_name_table(FRA_SOURCE))
    platform.sources[0].objects = [make_object(IP_A)]
    await platform.run(10)
    platform.sources[0].objects.append(make_object(IP_A, "blog"))
    await platform.run(6)
    assert "another namespace also claims this host" in platform.newest_event().text
    assert "blog" not in platform.newest_event().text
    (problem,) = platform.reader.problems.values()
    assert problem.sentence.startswith("Ingress blog/web cannot declare")
    assert "may still route the host to it" in problem.sentence


@pytest.mark.parametrize(("unreadable", "is_unknown"), [(FRA_SOURCE, True), (ROUTES, False)])
async def test_only_its_own_unreadable_source_keeps_a_refusal_open(unreadable, is_unknown):
    platform = PlatformSim(make_name_table(FRA_SOURCE, ROUTES))
    platform.sources[0].objects = [make_object(IP_A), make_object(IP_A, "blog")]
    await platform.run(2)
    (key,) = platform.reader.problems
    status = replace(platform.sim.status, unreadable_sources=(unreadable,))
    assert bool(unresolved_reason(status, AlertKey(*key), frozenset())) == is_unknown
