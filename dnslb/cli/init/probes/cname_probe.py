"""Chooses the health check for a name that ``dnslb init`` finds to be a CNAME."""

from typing import NamedTuple

from dnslb.advice.response_origin import describe_origin
from dnslb.cli.init.probes.service_check_presets import check_for_port
from dnslb.model.balancers.endpoint_input_parsing import normalize_url
from dnslb.model.balancers.loadbalancer import EndpointSpec, cname_endpoint
from dnslb.model.checks.monitor import HTTP_PORTS, Monitor
from dnslb.model.cname import to_target
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult

TIMEOUT_S = 3.0
_PATH_ADVICE = "to detect a failed application, check an uncached path that it answers"
_ACCEPTED_STATUSES = (301, 302, 303, 307, 308, 401)
"""Status codes that a working site returns: a redirect to another site, or a request to log in.

403 and 404 are not among them, because a CDN returns those for a site that it does not know.
"""


class TargetCheck(NamedTuple):
    """The check that ``dnslb init`` writes for a CNAME's current target."""

    url: str
    settings: dict[str, object]
    """The keys that the load balancer needs besides ``record`` and its endpoints."""
    failure: str = ""
    """Why the check failed when it was tried; "" if it passed."""
    warning: str = ""
    """An observed reason why the check may miss a failed application; "" if there is none."""


async def probe_target(
    name: str, cname_target: str, port: int, path: str, trust_store: TrustStore | None = None
) -> TargetCheck:
    """Return a check that the CNAME target of ``name`` passes, or else the first one tried.

    ``port`` is 0 for a website, which is tried with https and then with http.
    """
    trust_store = trust_store or TrustStore()
    await trust_store.ensure_loaded()

    async def run_check(scheme: str, target_port: int, url_path: str) -> CheckResult:
        target = to_target(cname_target)
        url = normalize_url(f"{scheme}://{target}:{target_port}{url_path}")
        monitor = Monitor.from_url(url, allow_names=True, timeout_s=TIMEOUT_S)
        endpoint = cname_endpoint(name, EndpointSpec(monitor, target), target)
        return await check_once(endpoint.monitor, CheckContext(trust_store, (name,)))

    schemes = [candidate for candidate in ("https", "http") if port in (0, HTTP_PORTS[candidate])]
    is_custom_port = not schemes
    schemes = schemes or (["https", "http"] if path else [])
    if not schemes:
        preset = check_for_port(port)
        result = await run_check("tcp", port, "")
        failure = "" if result.healthy else result.message
        return TargetCheck(preset.url(cname_target, port), preset.settings, failure, preset.warning)
    failed_checks = []
    for scheme in schemes:
        url = f"{scheme}://{cname_target}{f':{port}' if is_custom_port else ''}{path or '/'}"
        result = await run_check(scheme, port or HTTP_PORTS[scheme], path or "/")
        if result.healthy:
            return TargetCheck(url, {}, warning=_origin_warning(url, result))
        if (status := result.reason.status) in _ACCEPTED_STATUSES:
            warning = f"{url} returns {status}, which a proxy may send by itself; {_PATH_ADVICE}"
            return TargetCheck(url, {"expect": [200, 299, status, status]}, warning=warning)
        failed_checks.append(TargetCheck(url, {}, result.message))
        if result.reason.kind not in ("refused", "timeout") and not is_custom_port:
            break  # Do not fall back to http: the site has https, and that is what its clients use.
    return failed_checks[0]


def _origin_warning(url: str, result: CheckResult) -> str:
    sign = result.origin_sign if isinstance(result, HttpSuccess) else None
    return "" if sign is None or sign == "none" else f"{describe_origin(sign, url)}; {_PATH_ADVICE}"
