"""Health-checks each endpoint once for ``dnslb check``, within a fixed time limit."""

from __future__ import annotations

import json
import socket
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

import trio

from dnslb.advice.check_failures import (
    cause_advice,
    client_certificate_expiry,
    describe_detection_failure,
    detection_failure_advice,
)
from dnslb.advice.response_origin import (
    PassingCheck,
    summarize_origins,
    unreached_applications,
)
from dnslb.cli.check.http_diagnosis import accepted_response, diagnose, passing_check
from dnslb.cli.check.shallow_check_warnings import service_notices
from dnslb.model.balancers.auto_checks import (
    PAGE_S,
    DetectionResult,
    detect_check,
    detection_checks,
    detection_result,
    healthy_results,
    is_options_check,
    options_endpoint,
    template_endpoint,
)
from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import DEFAULT_PATH, HTTP_PORTS, Monitor, Protocol
from dnslb.model.checks.response_origin import OriginNote
from dnslb.model.names import plain_name
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.registry import CheckContext, check_once, check_type_of
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.regex_client import RegexSearcher
from dnslb.sources.prober.request_pacer import WAIT_S_MAX, RequestPacer
from dnslb.sources.prober.result import CheckResult

ENDPOINTS_MAX = 2_000
CONCURRENCY_MAX = 100
CHECK_S_MAX = PAGE_S + 2.0
"""The time limit for all checks. It allows an auto-detected check of a hung server to time out."""


class EndpointFailure(NamedTuple):
    """A failed health check, with its reason."""

    name: str
    """The name of the load balancer."""
    endpoint: str
    """The endpoint as configured; "" if the failure concerns all endpoints of the load balancer."""
    sentence: str
    is_inconclusive: bool = False
    """Whether this machine could not run the check."""

    def __str__(self) -> str:
        return f"{self.endpoint}: {self.sentence}" if self.endpoint else self.sentence


class EndpointCheckSummary(NamedTuple):
    """The result of checking the endpoints once. Endpoints that share a check count as one."""

    failures: tuple[EndpointFailure, ...]
    healthy: int
    tried: int
    total: int
    """The number of endpoints, excluding exec checks, which are never run here."""
    origins: tuple[tuple[str, OriginNote, str], ...] = ()
    """The checks that pass without reaching the application, each as (load balancer, kind of
    finding, message).
    """
    notices: tuple[EndpointFailure, ...] = ()
    """Warnings about TCP and service checks that pass, and about client certificates."""
    connect_only: int = 0
    """The number of endpoints that accept a connection but fail their protocol's exchange.

    They are not counted in ``healthy``.
    """


class _CheckJob(NamedTuple):
    """An endpoint, and the checks to run for it. A bare address has several, for auto-detection."""

    name: str
    endpoint: str
    checks: tuple[Endpoint, ...]
    is_auto: bool = False


def _check_jobs(loadbalancers: Iterable[LoadBalancer]) -> Iterator[_CheckJob]:
    seen_monitors: set[Monitor] = set()
    for lb in loadbalancers:
        servers = frozenset(lb.visits.servers)
        for e in lb.written_endpoints:
            monitor = e.monitor
            if e in servers:
                checks = detection_checks([e])
                if path := lb.visits.options_path:
                    checks += tuple(options_endpoint(e, c.monitor.protocol, path) for c in checks)
                yield _CheckJob(lb.name, e.address, checks, is_auto=True)
            elif monitor not in seen_monitors and _is_network_check(monitor):
                seen_monitors.add(monitor)
                yield _CheckJob(lb.name, monitor.url, (e,))


def _is_network_check(monitor: Monitor) -> bool:
    return check_type_of(monitor).runner not in ("command", "constant")


class _NoConnectionReuse:
    """The `CheckServices` for one-off HTTP checks, which keep no connection open."""

    def __init__(self, searcher: RegexSearcher, monitor: Monitor) -> None:
        self._searcher, self._monitor = searcher, monitor
        self.pacer = RequestPacer()

    async def pace(self) -> None:
        await trio.sleep(self.pacer.reserve_slot(self._monitor, mono_s()))

    def begin(self, port: int) -> bool:
        return False

    def connected(self) -> None:
        pass

    def keep(self, sock: socket.socket) -> None:
        sock.close()

    def dismiss(self, sock: socket.socket) -> None:
        sock.close()

    async def wait_for_server(self, port: int) -> None:
        pass

    async def wait_turn(self) -> None:
        pass

    async def search(self, expression: str, body: bytes) -> bool | None:
        return await self._searcher.search(expression, body)


async def check_endpoints_once(loadbalancers: Sequence[LoadBalancer]) -> EndpointCheckSummary:
    """Check each endpoint once; above `ENDPOINTS_MAX`, check an evenly spaced sample."""
    attempts = list(_check_jobs(loadbalancers))
    sample = attempts[:: max(1, -(-len(attempts) // ENDPOINTS_MAX))]
    listed = MonitorList.of(loadbalancers)
    results: dict[Monitor, CheckResult] = {}
    responses: dict[Monitor, http.HttpSuccess | None] = {}
    advice: dict[Monitor, str] = {}
    started: set[Monitor] = set()
    trust_store = http.TrustStore()
    pacer = RequestPacer()
    limiter = trio.CapacityLimiter(CONCURRENCY_MAX)

    async def run_check(name: str, monitor: Monitor, connections: _NoConnectionReuse) -> None:
        # An OPTIONS check is not in the monitor list until auto-detection has chosen it. It needs
        # no names, because they only matter for redirects, which it never follows.
        names = () if is_options_check(monitor) else listed.names_of(listed.index_of[monitor])
        async with limiter:
            started.add(monitor)
            context = CheckContext(trust_store, names, connections)
            # Store the result now, because the time limit may cancel the diagnosis below.
            result = results[monitor] = await check_once(monitor, context)
            if result.reason.may_be_rate_limit:
                connections.pacer = pacer
                pacer.note_failure(monitor, result.reason, mono_s())
                paced = replace(monitor, timeout_s=min(monitor.timeout_s + 2 * WAIT_S_MAX, 60))
                result = results[monitor] = await check_once(paced, context)
            results[monitor] = await diagnose(monitor, result, trust_store)
            responses[monitor] = await accepted_response(monitor, result, context)
            advice[monitor] = await _server_name_advice(name, monitor, result, context)

    with trio.move_on_after(CHECK_S_MAX):
        monitors = {check.monitor: attempt.name for attempt in sample for check in attempt.checks}
        if any(check_type_of(monitor).needs_trust for monitor in monitors):
            await trust_store.prepare()
        async with trio.open_nursery() as process_nursery:
            searcher = RegexSearcher(process_nursery)
            try:
                async with trio.open_nursery() as nursery:
                    for monitor, name in monitors.items():
                        nursery.start_soon(
                            run_check, name, monitor, _NoConnectionReuse(searcher, monitor)
                        )
            finally:
                searcher.close()
    completed = [a for a in sample if all(check.monitor in results for check in a.checks)]
    failures = list(_collect_failures(completed, results, advice))
    errors = [*(failure for failure, _ in failures), *_unfinished(sample, started - results.keys())]
    explicit = {attempt.checks[0].monitor: attempt for attempt in completed if not attempt.is_auto}
    notices = await service_notices({monitor: results[monitor] for monitor in explicit})
    connect_only_count = sum(results[monitor].reason.kind == "connect-only" for monitor in explicit)
    return EndpointCheckSummary(
        tuple(errors),
        len(completed) - sum(n for _, n in failures) - connect_only_count,
        len(completed),
        len(attempts),
        tuple(_origin_findings(completed, results, responses)),
        (
            *(EndpointFailure(explicit[m].name, explicit[m].endpoint, text) for m, text in notices),
            *_expiring_client_certificates(trust_store, monitors),
        ),
        connect_only_count,
    )


def _expiring_client_certificates(
    trust_store: http.TrustStore, names: dict[Monitor, str]
) -> Iterable[EndpointFailure]:
    """Return one warning for each client certificate that expires soon."""
    return {
        client.path: EndpointFailure(
            names[monitor], "", client_certificate_expiry(str(client.path), client.expires_wall)
        )
        for monitor, client in trust_store.expiring_clients.items()
        if monitor in names
    }.values()


def _unfinished(attempts: Iterable[_CheckJob], waiting: set[Monitor]) -> Iterator[EndpointFailure]:
    """Yield a warning for each endpoint with a check that was still waiting at the time limit."""
    sentence = f"did not respond within {CHECK_S_MAX:g} s, the time limit of dnslb check"
    for attempt in attempts:
        if any(check.monitor in waiting for check in attempt.checks):
            yield EndpointFailure(attempt.name, attempt.endpoint, sentence)


def _origin_findings(
    finished_attempts: Iterable[_CheckJob],
    results: dict[Monitor, CheckResult],
    responses: dict[Monitor, http.HttpSuccess | None],
) -> Iterator[tuple[str, OriginNote, str]]:
    """Yield a note for each load balancer whose checks pass without reaching the application, such
    as when a cache responds.
    """
    by_name: dict[str, list[_CheckJob]] = {}
    for attempt in finished_attempts:
        by_name.setdefault(attempt.name, []).append(attempt)
    for name, attempts in by_name.items():
        checks = _checks_in_effect(attempts, results)
        passing_checks: list[PassingCheck] = [
            passing_check(check, response)
            for check in checks
            if (response := responses.get(check.monitor)) is not None
        ]
        # A failing options-path check shows that the application is checked.
        passing_checks += [
            PassingCheck(check.address, check.monitor, None)
            for check in checks
            if is_options_check(check.monitor) and responses.get(check.monitor) is None
        ]
        for note, sentence in summarize_origins(unreached_applications(passing_checks)):
            yield name, note, sentence


def _checks_in_effect(
    attempts: list[_CheckJob], results: dict[Monitor, CheckResult]
) -> list[Endpoint]:
    """Return a load balancer's explicit checks, and those that auto-detection would select."""
    checks = [check for attempt in attempts if not attempt.is_auto for check in attempt.checks]
    auto_checks = [check for attempt in attempts if attempt.is_auto for check in attempt.checks]
    detections = [
        detection_result(check, results[check.monitor].failure)
        for check in auto_checks
        if not is_options_check(check.monitor)
    ]
    if (detected_check := detect_check(detections)) is not None:
        hosts = {result.host for result in healthy_results(detected_check.protocol, detections)}
        checks += [
            check
            for check in auto_checks
            if check.monitor.protocol == detected_check.protocol and check.monitor.host in hosts
        ]
    return checks


def _collect_failures(
    tried: Iterable[_CheckJob], results: dict[Monitor, CheckResult], name_advice: dict[Monitor, str]
) -> Iterator[tuple[EndpointFailure, int]]:
    """Yield each failure with the number of endpoints that it covers."""
    attempts: dict[str, list[_CheckJob]] = {}
    for entry in tried:
        if entry.is_auto:
            attempts.setdefault(entry.name, []).append(entry)
        elif not (result := results[entry.checks[0].monitor]).healthy:
            advice = name_advice.get(entry.checks[0].monitor, "")
            if (cause := result.reason.cause) is not None:
                advice = f"; {cause_advice(cause)}"
            elif result.reason.status and not entry.checks[0].monitor.path:
                advice = f"; dnslb requested {DEFAULT_PATH}, because the URL has no path"
            is_open = result.reason.kind == "not-checked"
            yield EndpointFailure(entry.name, entry.endpoint, result.message + advice, is_open), 1
    for name, servers in attempts.items():
        detections = {
            server.endpoint: [
                detection_result(check, results[check.monitor].failure)
                for check in server.checks
                if not is_options_check(check.monitor)
            ]
            for server in servers
        }
        failed_options = {
            (monitor.host, monitor.protocol): f"OPTIONS {monitor.path}: {results[monitor].message}"
            for monitor in (check.monitor for server in servers for check in server.checks)
            if is_options_check(monitor) and not results[monitor].healthy
        }
        yield from _auto_detection_failures(name, detections, failed_options)


async def _server_name_advice(
    name: str, monitor: Monitor, result: CheckResult, context: CheckContext
) -> str:
    """Return advice for an https check whose certificate is valid only for the published name."""
    if result.reason.kind != "certificate" or http.server_name(monitor) != monitor.host:
        return ""
    host = template_endpoint(plain_name(name), monitor.host).monitor.host_header
    retry = await check_once(replace(monitor, host_header=host), context)
    if not (retry.healthy or retry.reason.status):
        return ""
    advice = f'set host-header = "{host}"'
    if monitor.port != HTTP_PORTS["https"]:
        return f"; {advice}"
    path = json.dumps(monitor.path or DEFAULT_PATH)
    return (
        f'; to send the right host name, either write the endpoint as "{monitor.host}" and set '
        f"path = {path}, or {advice}"
    )


def _auto_detection_failures(
    name: str,
    detections: dict[str, list[DetectionResult]],
    failed_options: dict[tuple[str, Protocol], str],
) -> Iterator[tuple[EndpointFailure, int]]:
    results = [result for group in detections.values() for result in group]
    detected_check = detect_check(results)
    if detected_check is None or detected_check.protocol == "tcp":
        yield (
            EndpointFailure(
                name,
                "",
                f"{describe_detection_failure(name, results)}; {detection_failure_advice(results)}",
            ),
            len(detections),
        )
        return
    for address, address_results in detections.items():
        for result in address_results:
            if result.protocol == detected_check.protocol and not result.is_working:
                yield EndpointFailure(name, address, str(result)), 1
                break
        else:
            if failure := failed_options.get((address, detected_check.protocol)):
                yield EndpointFailure(name, address, failure), 1
