"""Warnings of ``dnslb check`` about TCP and service checks that pass."""

from collections.abc import Mapping

import trio

from dnslb.advice.service_checks import MYSQL_LOGIN_ADVICE, POSTGRES_POOLER_ADVICE
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.diagnosis.service_detection import query_server, sample_response
from dnslb.sources.prober.checks.services import mysql, postgres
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
