"""What ``probe`` reports for a server that has several checks."""

from dataclasses import replace

from dnslb.control.probe import CHECKS_MAX, probe_endpoints
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from tests.doubles.operations import ep, make_lb_view, make_status

ADDRESS = "192.0.2.1"


def site(name, state="up"):
    endpoints = expand_check(template_endpoint(name, ADDRESS, "/"), AutoCheck("https", 443), "/")
    monitors = tuple(endpoint.monitor for endpoint in endpoints)
    return make_lb_view(name, ep(f"https://{ADDRESS}:443/", state, monitors=monitors))


def status_of(names):
    return replace(make_status(), loadbalancers={name: site(name) for name in names})


async def passing_check(monitor, names):
    return True, "ok"


async def test_options_request_differs_from_the_page_check_of_the_same_url():
    status = status_of(["www.example.org"])
    results = await probe_endpoints(status, ADDRESS, None, passing_check)
    details = [result["message"] for result in results if result["check"].startswith("https")]
    assert details == ["ok", "OPTIONS request: ok"]
    assert not any("omitted_checks" in result for result in results)


async def test_server_with_too_many_checks_runs_the_failing_ones_and_counts_the_rest():
    status = status_of(f"s{n}.example.org" for n in range(CHECKS_MAX))
    for name, state in (("y.example.org", "unknown"), ("z.example.org", "down")):
        status.loadbalancers[name] = site(name, state)
    ran = []

    async def run_check(monitor, names):
        ran.append(monitor)
        return True, "ok"

    results = await probe_endpoints(status, ADDRESS, None, run_check)
    monitors = {m for lb in status.loadbalancers.values() for m in lb.endpoints[0].monitors}
    assert len(ran) == len(results) == CHECKS_MAX
    assert [result["lb"] for result in results[:2]] == ["z.example.org", "y.example.org"]
    assert {result["omitted_checks"] for result in results} == {len(monitors) - CHECKS_MAX}
