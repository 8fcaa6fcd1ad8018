"""Filtering and sorting of endpoints, and the resolution of partial names."""

import json
from dataclasses import replace
from typing import Any

import pytest

from dnslb.control.serializers import endpoint_chunks
from dnslb.model.operator_commands import Override
from dnslb.model.views.status import ControllerStatus
from dnslbctl.errors import Refused
from dnslbctl.state.endpoint_filters import filter_endpoints, sort_endpoints
from dnslbctl.state.name_matching import is_endpoint, resolve_partial_name
from dnslbctl.state.viewmodel import ViewModel
from tests.dnslbctl.console.watch_events import snapshot_event
from tests.doubles.operations import NOW, NOW_WALL, ep, make_lb_view, make_status

DRAIN_OVERRIDE = Override("b.org", "tcp://192.0.2.3:80", "drain", "kernel", "kim", NOW_WALL, None)
FORCE_UP_OVERRIDE = replace(DRAIN_OVERRIDE, kind="force-up")


def endpoint_at_site(site: str, url: str, *state: Any, **fields: Any) -> Any:
    endpoint_view = ep(url, *state, **fields)
    return endpoint_view._replace(endpoint=replace(endpoint_view.endpoint, site=site))


def sample_status() -> ControllerStatus:
    return make_status(
        make_lb_view(
            "b.org",
            endpoint_at_site("fra", "tcp://192.0.2.1:80"),
            endpoint_at_site("ham", "tcp://192.0.2.2:80", "down"),
        ),
        make_lb_view(
            "a.org",
            endpoint_at_site(
                "ham",
                "tcp://192.0.2.3:80",
                "down",
                override=DRAIN_OVERRIDE,
                since_wall=NOW_WALL - 5,
            ),
            endpoint_at_site("fra", "tcp://192.0.2.4:80", "unknown"),
            ep("tcp://192.0.2.5:80", "up", override=FORCE_UP_OVERRIDE, since_wall=NOW_WALL - 9),
            ep("tcp://192.0.2.6:80", counts_as="dead", published=False),
        ),
    )


def sample_endpoint_rows() -> Any:
    return json.loads(b"".join(endpoint_chunks(sample_status(), NOW)))


def last_address_digits(endpoint_rows: Any) -> str:
    return "".join(endpoint["address"][-1] for endpoint in endpoint_rows)


@pytest.mark.parametrize(
    ("states", "sites", "expected_digits"),
    [
        ([], [], "123456"),
        (["down"], [], "23"),
        (["down", "unknown"], [], "234"),
        (["drained"], [], "3"),
        (["forced"], [], "5"),
        ([], ["fra"], "14"),
        ([], ["site:FRA", "ham"], "1234"),
        (["down"], ["fra"], ""),
    ],
)
def test_endpoints_are_filtered_by_state_and_site(
    states: list[str], sites: list[str], expected_digits: str
) -> None:
    assert (
        last_address_digits(filter_endpoints(sample_endpoint_rows(), states, sites))
        == expected_digits
    )


def test_unknown_site_error_lists_the_known_sites() -> None:
    with pytest.raises(Refused, match="no endpoints at site 'frq'; the sites are fra, ham"):
        filter_endpoints(sample_endpoint_rows(), [], ["frq"])
    with pytest.raises(Refused, match="no endpoint has a site"):
        filter_endpoints([], [], ["fra"])


@pytest.mark.parametrize(
    ("sort_keys", "expected_digits"),
    [
        ([], "123456"),
        (["name"], "345612"),
        (["state"], "246351"),
        (["since"], "351246"),
        (["site"], "142356"),
        (["site", "state"], "412365"),
    ],
)
def test_endpoints_are_sorted_by_the_given_keys(sort_keys: list[str], expected_digits: str) -> None:
    assert last_address_digits(sort_endpoints(sample_endpoint_rows(), sort_keys)) == expected_digits


def test_down_endpoints_still_in_dns_sort_first() -> None:
    endpoint_views = (
        ep("tcp://192.0.2.1:80", "down"),
        ep("tcp://192.0.2.2:80", "down", published=True),
    )
    endpoint_rows = json.loads(
        b"".join(endpoint_chunks(make_status(make_lb_view("a.org", *endpoint_views)), NOW))
    )
    assert last_address_digits(sort_endpoints(endpoint_rows, ["state"])) == "21"


def test_the_console_has_the_same_order() -> None:
    model = ViewModel()
    model.apply_event(snapshot_event(sample_status()))
    for name, balancer in model.lbs.items():
        lb_endpoints = [endpoint for endpoint in sample_endpoint_rows() if endpoint["lb"] == name]
        sorted_urls = [endpoint["endpoint"] for endpoint in sort_endpoints(lb_endpoints, ["state"])]
        assert [endpoint for _, endpoint in balancer.ordered_keys] == sorted_urls


LB_NAMES = ["www.example.org", "api.example.org", "www.example.net", "*.example.org", "webshop.org"]


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("api", "api.example.org"),
        ("API.example", "api.example.org"),
        ("*", "*.example.org"),
        ("shop", "webshop.org"),
        ("www.example.net.", "www.example.net"),
        ("ftp", None),
    ],
)
def test_unique_substring_resolves_to_the_full_name(text: str, name: str | None) -> None:
    assert resolve_partial_name(text, [*LB_NAMES, *LB_NAMES]) == name


def test_a_name_at_several_providers_is_one_name() -> None:
    names = ["www.example.org@inside", "www.example.org@outside"]
    assert [resolve_partial_name(text, names) for text in ("www", "inside")] == [
        "www.example.org",
        names[0],
    ]


def test_ambiguous_substring_error_lists_the_matches() -> None:
    with pytest.raises(Refused) as exc_info:
        resolve_partial_name("www", LB_NAMES)
    assert str(exc_info.value) == (
        "www is ambiguous; it matches 2 names:\n  www.example.net\n  www.example.org"
    )
    with pytest.raises(Refused, match=r"(?s)matches 30 names:.*and 10 more"):
        resolve_partial_name("a", [f"a.{i}.org" for i in range(30)])


@pytest.mark.parametrize(
    ("text", "expected_result"),
    [
        *[(t, True) for t in ("192.0.2.1", "192.0.2.1:80", "tcp://a:80", "2001:db8::1", "[::1]")],
        *[(t, False) for t in ("www", "www.example.org", "1.example.org", "www.example.org.")],
    ],
)
def test_argument_is_classified_as_endpoint_or_name(text: str, expected_result: bool) -> None:
    assert is_endpoint(text) is expected_result
