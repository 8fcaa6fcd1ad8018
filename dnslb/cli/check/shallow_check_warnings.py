"""Warnings of ``dnslb check`` about TCP and service checks that pass."""

from collections.abc import Container, Iterable, Mapping
from dataclasses import replace

import trio

from dnslb.advice.service_checks import MYSQL_LOGIN_ADVICE, POSTGRES_POOLER_ADVICE
from dnslb.api.server_names import server_labels
from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.service_protocols import Role
from dnslb.sources.prober.checks.diagnosis.service_detection import query_server, sample_response
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.services import mysql, postgres
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult

GREETING_TIMEOUT_S = 0.25
PROBE_TIMEOUT_S = 3.0
CONCURRENCY_MAX = 100


async def find_check_warnings(results: Mapping[Monitor, CheckResult]) -> list[tuple[Monitor, str]]:
    """Return a warning for each passing check that could miss a failure, or that harms
    its server.
    """
    warnings: dict[Monitor, str] = {}
    limiter = trio.CapacityLimiter(CONCURRENCY_MAX)

    async def warn_if_mysql(monitor: Monitor) -> None:
        if monitor.port == mysql.PORT and not monitor.has_script:
            return  # The server never sees that check's connections.
        async with limiter:
            sample = await sample_response(monitor, b"", GREETING_TIMEOUT_S)
        greeting = sample and sample.data
        # MySQL greets late if its reverse lookup of the client's address is slow.
        if mysql.is_greeting(greeting) if greeting else monitor.port == mysql.PORT:
            warnings[monitor] = (
                "this looks like MySQL or MariaDB, which blocks a client host after 100 "
                "connections without a login (max_connect_errors). A tcp check never logs in, "
                f"so use mysql://{monitor.host_port}"
            )

    async def warn_if_pooler(monitor: Monitor) -> None:
        async with limiter:
            if await query_server(monitor, postgres.is_pooler, PROBE_TIMEOUT_S):
                warnings[monitor] = POSTGRES_POOLER_ADVICE

    with trio.move_on_after(PROBE_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for monitor, result in results.items():
                if result.reason.kind == "connect-only":
                    warnings[monitor] = (
                        f"accepts connections, but the {monitor.service} exchange failed "
                        f"({result.reason.detail}). Until one of the name's servers has replied "
                        "in that protocol, dnslb treats the endpoint as up whenever its port is "
                        "open"
                    )
                elif result.reason.kind == "login-refused":
                    warnings[monitor] = (
                        f"{result.message}. To detect a hung server sooner: {MYSQL_LOGIN_ADVICE}. "
                        "A login does not detect a failed server behind a pooler such as "
                        "ProxySQL; for a pooler, use an exec check that logs in and runs a "
                        "query"
                    )
                elif result.reason.kind == "service-error":
                    warnings[monitor] = result.message
                elif result.healthy and monitor.scheme == "tcp" and monitor.cname is None:
                    nursery.start_soon(warn_if_mysql, monitor)
                elif result.healthy and monitor.scheme == "postgres" and monitor.cname is None:
                    nursery.start_soon(warn_if_pooler, monitor)
    return [(monitor, warnings[monitor]) for monitor in results if monitor in warnings]


async def find_mixed_redis_roles(
    loadbalancers: Iterable[LoadBalancer], failed_checks: Container[Monitor]
) -> list[tuple[str, str]]:
    """Return each name without ``role`` that has a Redis primary and a replica, with a warning."""
    candidates = [
        (lb, endpoints)
        for lb in loadbalancers
        if len(endpoints := _redis_endpoints_without_role(lb, failed_checks)) > 1
    ]
    roles = await _query_redis_roles({e.monitor for _, endpoints in candidates for e in endpoints})
    warnings = []
    for lb, endpoints in candidates:
        replicas = [e.address for e in endpoints if roles.get(e.monitor) == "replica"]
        if replicas and any(roles.get(e.monitor) == "primary" for e in endpoints):
            labels = join_limited(server_labels(replicas, lb.server_by_address), 3)
            text = (
                f"Redis reports the role replica on {labels}, and primary on another server. "
                "Both roles pass the check, but a replica refuses writes. To publish only the "
                'primary, add this line to the name\'s table: role = "primary"'
            )
            warnings.append((lb.name, text))
    return warnings


def _redis_endpoints_without_role(
    lb: LoadBalancer, failed_checks: Container[Monitor]
) -> list[EndpointSpec]:
    """Return a name's Redis checks that have not failed, unless another check may test the role."""
    if lb.role is not None or any(e.monitor.service != "redis" for e in lb.endpoints):
        return []
    return [e for e in lb.endpoints if e.monitor not in failed_checks and e.monitor.cname is None]


async def _query_redis_roles(monitors: Iterable[Monitor]) -> dict[Monitor, Role]:
    """Return the role of each server that reveals it in time."""
    roles: dict[Monitor, Role] = {}
    limiter = trio.CapacityLimiter(CONCURRENCY_MAX)
    context = CheckContext(TrustStore())

    async def query(monitor: Monitor) -> None:
        async with limiter:
            result = await check_once(replace(monitor, role="primary"), context)
        if result.healthy:
            roles[monitor] = "primary"
        elif result.reason.kind == "wrong-role" and result.reason.detail.startswith("replica"):
            roles[monitor] = "replica"

    with trio.move_on_after(PROBE_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for monitor in monitors:
                nursery.start_soon(query, monitor)
    return roles
