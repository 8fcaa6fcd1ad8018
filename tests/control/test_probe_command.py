"""What ``probe`` reports for a server that has several checks."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.control.probe import CHECKS_MAX, probe_endpoints
from dnslb.errors import CommandRefused
from dnslb.model.balancers.auto_checks import AutoCheck, expand_check, template_endpoint
from tests.doubles.operations import ep, make_lb_view, make_status

ADDRESS = "192.0.2.1"


def site(name):
    endpoints = expand_check(template_endpoint(name, ADDRESS, "/"), AutoCheck("https", 443), "/")
    monitors = tuple(endpoint.monitor for endpoint in endpoints)
    return make_lb_view(name, ep(f"https://{ADDRESS}:443/", monitors=monitors))


def status_of(names):
    return replace(make_status(), loadbalancers={name: site(name) for name in names})


async def passing_check(monitor, names):
    return True, "ok"


async def test_options_request_differs_from_the_page_check_of_the_same_url():
    status = status_of(["www.example.org"])
    results = await probe_endpoints(status, ADDRESS, None, passing_check)
    details = [result["message"] for result in results if result["check"].startswith("https")]
    assert details == ["ok", "OPTIONS request: ok"]


async def test_server_with_too_many_checks_needs_only_a_name():
    status = status_of(f"s{n}.example.org" for n in range(CHECKS_MAX))
    with pytest.raises(CommandRefused, match="; select one of its names, such as --lb s0"):
        await probe_endpoints(status, ADDRESS, None, passing_check)
