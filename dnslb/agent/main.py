"""The entry point of ``dnslb agent``: parses the options, sets up logging and runs the agent.

It exits with 0 after SIGTERM, SIGINT or ``--help``, and with 1 for invalid flags or files, printing
one line per error. Network failures never make it exit.
"""

import contextlib
import json
import logging
import os
import signal
import socket
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import trio

from dnslb import __version__
from dnslb.advice.check_failures import client_cert_expiry_warning
from dnslb.agent.agent import HealthAgent, UpstreamSession, UpstreamSessionGroup
from dnslb.agent.options import HELP_PAGE, Options, read_options
from dnslb.agent.upstream import UpstreamClient
from dnslb.config.syntax.arguments import requests_help
from dnslb.config.syntax.errors import ProblemCollector
from dnslb.config.syntax.value_parsing import is_world_readable, world_readable_warning
from dnslb.config.tables.client_certificate import read_client_certificate
from dnslb.control.metrics.families import CheckCounters, Counters
from dnslb.control.metrics.server import HTTP_LIMITS, make_agent_handler
from dnslb.errors import InvalidValue, LocalError, leaf_exceptions
from dnslb.net.clock import Clock, wall_s
from dnslb.net.http.server import HttpServer
from dnslb.net.listeners import bound_port, join_address, open_tcp_listeners
from dnslb.net.system.fd_limit_and_malloc import raise_descriptor_limit
from dnslb.net.system.journald import JournaldFormatter, is_journald_stream, print_error
from dnslb.net.system.log_queue import queued_stderr
from dnslb.net.system.sdnotify import SystemdNotifier
from dnslb.net.tls import ReloadingContext, TlsError, TlsFiles, client_context, read_validity
from dnslb.sources.prober.checks.web.trust_store import DAY_S, TrustStore
from dnslb.sources.prober.prober import Prober

REPORT_MAX_AGE_S = 45.0
"""The default age at which both the Go dnslb and this one stop counting a report."""
CERT_EXPIRY_CHECK_INTERVAL_S = 60.0

log = logging.getLogger(__name__)


def run(argv: Sequence[str]) -> int:
    """Run an agent with the arguments that follow ``dnslb agent``, and return its exit code."""
    if requests_help(argv):
        print(HELP_PAGE.render())
        return 0
    problems = ProblemCollector()
    options = read_options(argv, socket.gethostname(), problems)
    tls_context = _load_tls_files(options.tls, problems)
    client_cert = None
    try:
        client_cert = read_client_certificate(options.client_crt, options.client_key)
    except InvalidValue as error:
        problems.error("", str(error))
    if tls_context is None or problems.has_errors:
        return _print_errors(list(map(str, problems.problems)))
    with queued_stderr():
        _set_up_logging(options)
        return _run_agent(options, tls_context, TrustStore(agent_certificate=client_cert), problems)


def _run_agent(
    options: Options, tls_ctx: ReloadingContext, trust_store: TrustStore, problems: ProblemCollector
) -> int:
    """Log the startup warnings, run the agent until it stops, and return its exit code."""
    log.info("dnslb %s starting as an agent", __version__)
    raise_descriptor_limit()
    for warning in problems.warnings:
        log.warning("%s", warning)
    if options.tls.key is not None and is_world_readable(options.tls.key):
        log.warning("--key: %s", world_readable_warning(options.tls.key))
    if options.keep_alive_s >= REPORT_MAX_AGE_S:
        log.warning(
            "--keep-alive %g is too long: by default, reports expire after %g s "
            "(report-max-age), and this agent's votes are then ignored. Set a lower value",
            options.keep_alive_s,
            REPORT_MAX_AGE_S,
        )
    errors: list[str] = []
    try:
        trio.run(_run, options, tls_ctx, trust_store)
    except* LocalError as error_group:
        errors += [str(error) for error in leaf_exceptions(error_group)]
    return _print_errors(errors) if errors else 0


async def _run(options: Options, tls_context: ReloadingContext, trust: TrustStore) -> None:
    clock = Clock()
    notifier = SystemdNotifier.from_environment()

    def open_session(url: str, address: str | None = None) -> UpstreamSession:
        upstream = UpstreamClient(url, options.name, tls_context.context, address=address)
        return UpstreamSession(upstream, interval_s=options.interval_s)

    failover_urls = () if options.mode == "all" else options.upstreams
    broadcast_urls = options.upstreams if options.mode == "all" else ()
    systemd_state_dir = os.environ.get("STATE_DIRECTORY")
    state_dir = options.state_dir or (Path(systemd_state_dir) if systemd_state_dir else None)
    prober = Prober(
        options.name, clock=clock, trust=trust, on_late=_LateCheckLogger().log, state_dir=state_dir
    )
    agent = HealthAgent(
        [open_session(url) for url in failover_urls],
        prober,
        clock,
        groups=[UpstreamSessionGroup(url, partial(open_session, url)) for url in broadcast_urls],
        sync_interval_s=options.sync_interval_s,
        keep_alive_s=options.keep_alive_s,
        recheck_if_up=prober.recheck_if_up,
        force_recheck=prober.force_recheck,
    )
    with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
        async with trio.open_nursery() as nursery:
            if options.metrics_address is not None:
                await nursery.start(_serve_metrics, options.metrics_address, prober)
            nursery.start_soon(agent.run)
            nursery.start_soon(warn_of_cert_expiry, prober)
            if options.crt is not None:
                nursery.start_soon(warn_of_own_cert_expiry, options.crt)
            log.info("agent %s started", options.name)
            # Readiness does not depend on reaching an upstream; the agent keeps retrying by itself.
            await notifier.notify_ready_with_retry(agent.status_line())
            nursery.start_soon(notifier.run, agent.status_line)
            async for signum in signals:
                log.info("agent %s is stopping: %s", options.name, signal.Signals(signum).name)
                notifier.notify_stopping("stopping")
                nursery.cancel_scope.cancel()
                break


async def warn_of_cert_expiry(prober: Prober) -> None:
    """Log a daily warning while the checks' client certificate expires soon or has expired."""
    while True:
        for path, expires_wall in (expiry_by_path := prober.expiring_client_certificates).items():
            log.warning("%s", client_cert_expiry_warning(path, expires_wall))
        await trio.sleep(DAY_S if expiry_by_path else CERT_EXPIRY_CHECK_INTERVAL_S)


async def warn_of_own_cert_expiry(path: Path) -> None:
    """Log a daily warning while the agent's own certificate expires soon or is not valid."""
    while True:
        interval_s = CERT_EXPIRY_CHECK_INTERVAL_S
        # The next connection reports a file that cannot be loaded.
        with contextlib.suppress(TlsError):
            validity = await trio.to_thread.run_sync(read_validity, path, abandon_on_cancel=True)
            if validity.needs_attention(wall_s()):
                text = "--crt: %s %s; without a valid certificate, this agent loses its vote"
                log.warning(text, path, validity.describe(wall_s()))
                interval_s = DAY_S
        await trio.sleep(interval_s)


async def _serve_metrics(
    address: tuple[str, int],
    prober: Prober,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve the agent's metrics and health endpoints until cancelled. Raises `ListenError`."""
    check_counts = prober.counts
    counters = Counters(
        checks=lambda: CheckCounters(check_counts.started, check_counts.missed, prober.idle_count)
    )
    host, port = address
    server = HttpServer(
        make_agent_handler(counters, wall_s()),
        limits=HTTP_LIMITS,
        on_error=lambda error: log.error("internal error while handling a request", exc_info=error),
    )
    async with contextlib.AsyncExitStack() as stack:
        listeners = await open_tcp_listeners(port, host)
        for listener in listeners:
            stack.push_async_callback(listener.aclose)
        listen_address = join_address(host, bound_port(listeners[0]))
        log.info("metrics are at http://%s/metrics", listen_address)
        await server.serve(listeners, task_status=task_status)


class _LateCheckLogger:
    """Logs once when checks fall behind schedule, and once when they catch up."""

    def __init__(self) -> None:
        self._checks_are_late = False

    def log(self, message: str | None) -> None:
        if message is not None and not self._checks_are_late:
            log.warning("%s: give this agent more CPU time, or set a longer interval", message)
        elif message is None and self._checks_are_late:
            log.info("health checks are on schedule again")
        self._checks_are_late = message is not None


def _print_errors(messages: Sequence[str]) -> int:
    for message in messages:
        print_error(f"dnslb agent: {message}", sys.stderr)
    return 1


def _load_tls_files(files: TlsFiles, problems: ProblemCollector) -> ReloadingContext | None:
    """Load the TLS files; return None if none are given, or after recording an error."""
    if files == TlsFiles():
        return None
    try:
        return ReloadingContext(files, client_context)
    except TlsError as error:
        problems.error("", str(error))
        return None


class _TextFormatter(logging.Formatter):
    """Formats log records as plain text, with a timestamp if ``has_timestamps``."""

    def __init__(self, has_timestamps: bool) -> None:
        super().__init__()
        self._has_timestamps = has_timestamps

    def format(self, record: logging.LogRecord) -> str:
        timestamp = f"{_format_timestamp(record)} " if self._has_timestamps else ""
        return f"{timestamp}{record.levelname.lower()} {super().format(record)}"


class _JsonFormatter(logging.Formatter):
    """Formats each log record as one JSON object, with the Go healthagent's keys."""

    def format(self, record: logging.LogRecord) -> str:
        log_fields = {"time": _format_timestamp(record), "level": record.levelname.lower()}
        return json.dumps({**log_fields, "msg": super().format(record)}, ensure_ascii=False)


def _format_timestamp(record: logging.LogRecord) -> str:
    created_at = datetime.fromtimestamp(record.created, UTC)
    return created_at.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _set_up_logging(options: Options) -> None:
    handler = logging.StreamHandler()
    is_journald = is_journald_stream(handler.stream)
    formatter = _JsonFormatter() if options.json_logging else _TextFormatter(not is_journald)
    handler.setFormatter(JournaldFormatter(formatter) if is_journald else formatter)
    root_logger = logging.getLogger()
    root_logger.handlers[:] = [handler]
    root_logger.setLevel(logging.INFO)
    logging.getLogger("dnslb").setLevel(logging.DEBUG if options.debug else logging.INFO)
    for logger_name in ("httpx", "httpcore"):
        logging.getLogger(logger_name).setLevel(logging.WARNING)
