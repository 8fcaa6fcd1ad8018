"""The healthd-compatible HTTPS server from which agents GET monitors and to which they POST
statuses.

An agent can report only for itself: the name in X-Agent-Name must be in its client certificate and
in the configuration. Any other request is rejected, counted and logged, and does not affect other
agents.
"""

import logging
import ssl
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

import trio

from dnslb.api.text import join_limited
from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.current_time import Now
from dnslb.model.sanitize_text import sanitize_message
from dnslb.model.views.status import Severity
from dnslb.model.votes.health import Report
from dnslb.net.clock import Clock
from dnslb.net.http.messages import HttpError, Response, ServerRequest
from dnslb.net.http.server import HttpServer
from dnslb.net.http.server_connection import HttpLimits, HttpStats, RejectionReason
from dnslb.net.listeners import PeerIdentity, bound_port, open_tcp_listeners
from dnslb.net.tls import ReloadingContext, TlsFiles, TlsListener, server_context
from dnslb.net.watchable import wait_any_event
from dnslb.ports import Alerts, DeliverReport, Observable
from dnslb.sources.log_throttle import RepeatedWarningFilter
from dnslb.sources.receiver.agent_certificates import AgentCertificateAlerter
from dnslb.sources.receiver.codec import (
    BODY_BYTES_MAX,
    RECHECK_POLL_TIMEOUT_S,
    StatusMatcher,
    WireMonitors,
    encode_rechecks,
)
from dnslb.sources.receiver.media_types import (
    MONITORS_MEDIA_TYPE,
    PROTOCOL_VERSION,
    RECHECK_MEDIA_TYPE,
    lists_media_type,
    other_version,
)
from dnslb.sources.receiver.messages import RECHECKS_MAX, RecheckRequests
from dnslb.sources.receiver.refusals import RefusedAgentTracker

POSTS_PER_S = 20.0
POSTS_BURST = 50.0
LIST_FETCHES_PER_S = 5.0
LIST_FETCH_BURST = 20.0
RECHECK_AGE_S_MAX = 2.0
"""A recheck request expires after this many seconds, because by then the agent's regular checks
have found the failure too.
"""
WAITING_POSTS_MAX = 32
"""The limit on one agent's POSTs that wait for the rate limit; further ones get status 429."""


class RequestRateLimiter:
    """A token bucket rate limiter. The current time is passed in."""

    def __init__(self, rate_per_s: float, burst: float) -> None:
        self._rate_per_s = rate_per_s
        self._burst = burst
        self._token_count = burst
        self._refilled_mono: float | None = None

    def take(self, now_mono: float) -> bool:
        """Take a token if one is available, and return whether it was."""
        self._refill(now_mono)
        if self._token_count < 1:
            return False
        self._token_count -= 1
        return True

    def reserve(self, now_mono: float) -> float:
        """Take a token in advance, and return the seconds to wait until it is available."""
        self._refill(now_mono)
        self._token_count -= 1
        return max(0.0, -self._token_count / self._rate_per_s)

    def _refill(self, now_mono: float) -> None:
        if self._refilled_mono is not None:
            new_tokens = (now_mono - self._refilled_mono) * self._rate_per_s
            self._token_count = min(self._burst, self._token_count + new_tokens)
        self._refilled_mono = now_mono


@dataclass(frozen=True, slots=True)
class Post:
    """An agent's POST: its body, its format, and when its last byte arrived."""

    body: bytes
    is_rich: bool
    arrival_time: Now


class PostRateExceeded(SourceError):
    """An agent exceeds the POST rate limit. Its newest POST is kept and delivered later."""


@dataclass(slots=True)
class _PendingPost:
    """The POSTs of one agent that are waiting for the rate limit.

    Only the newest of them is delivered.
    """

    post: Post
    waiter_count: int = 0
    done_event: trio.Event = field(default_factory=trio.Event)
    error: SourceError | None = None


class RecheckQueue:
    """The requests for one agent, queued until its long poll fetches them."""

    def __init__(self) -> None:
        self.poll_limiter = RequestRateLimiter(POSTS_PER_S, POSTS_BURST)
        self.needs_report = True
        """Whether this process needs a report, and the agent's next poll must ask for it.

        After a restart, an agent whose votes do not change would otherwise stay unheard until its
        next keep-alive, and nothing could fail over meanwhile.
        """
        # The time of each request, by monitor id and whether the recheck is forced.
        self._requested_at: dict[tuple[str, bool], float] = {}
        self._reader_event: trio.Event | None = None

    def add(self, monitor_ids: Iterable[str], now_mono: float, *, is_forced: bool = False) -> None:
        self._drop_expired(now_mono)
        for monitor_id in monitor_ids:
            if len(self._requested_at) < RECHECKS_MAX:
                self._requested_at[monitor_id, is_forced] = now_mono
        self._wake_reader()

    def request_report(self) -> None:
        self.needs_report = True
        self._wake_reader()

    async def wait(self, close_event: trio.Event, clock: Clock) -> RecheckRequests:
        """Wait up to `RECHECK_POLL_TIMEOUT_S` for requests, and take them.

        If several long polls are waiting, only the newest receives them, because the connection of
        an older one may be gone.
        """
        reader_event = self._reader_event = trio.Event()
        self._drop_expired(clock.now().mono)
        # A poll that was already waiting may have timed out, so only a new one clears the flag.
        asks_for_report, self.needs_report = self.needs_report, False
        if not self._requested_at and not asks_for_report:
            with trio.move_on_after(RECHECK_POLL_TIMEOUT_S):
                await wait_any_event(reader_event, close_event)
        if self._reader_event is not reader_event:
            return RecheckRequests()
        requests = RecheckRequests(
            doubted=[id_ for id_, is_forced in self._requested_at if not is_forced],
            forced=[id_ for id_, is_forced in self._requested_at if is_forced],
            send_report=asks_for_report or self.needs_report,
        )
        self._requested_at = {}
        self._reader_event = None
        return requests

    def _wake_reader(self) -> None:
        if self._reader_event is not None:
            self._reader_event.set()

    def _drop_expired(self, now_mono: float) -> None:
        cutoff_mono = now_mono - RECHECK_AGE_S_MAX
        self._requested_at = {key: t for key, t in self._requested_at.items() if t >= cutoff_mono}


class AgentPostHandler:
    """Converts one agent's POSTs into reports, in order of arrival.

    The newest POST is always delivered eventually, and never before an older one. Above the rate
    limit, POSTs wait and the newest replaces the others.

    ``can_trust_positions`` returns whether statuses may be matched by position, given the list that
    the agent last fetched from this process (None if it has not).
    """

    def __init__(
        self,
        agent: str,
        deliver: DeliverReport,
        clock: Clock,
        counts: Counter[str],
        can_trust_positions: Callable[[WireMonitors | None], bool],
    ) -> None:
        self.agent = agent
        self.list_fetch_limiter = RequestRateLimiter(LIST_FETCHES_PER_S, LIST_FETCH_BURST)
        self.fetched_monitors: WireMonitors | None = None
        """The list that this agent last fetched in the legacy format."""
        self.recheck_queue = RecheckQueue()
        self._post_limiter = RequestRateLimiter(POSTS_PER_S, POSTS_BURST)
        self._deliver = deliver
        self._clock = clock
        self._counts = counts
        self._can_trust_positions = can_trust_positions
        self._fifo_lock = trio.StrictFIFOLock()
        self._pending_post: _PendingPost | None = None
        self._matcher = StatusMatcher(counts)

    async def handle_post(
        self, post: Post, get_monitors: Callable[[], WireMonitors], nursery: trio.Nursery
    ) -> None:
        """Process a POST, and return once it or a newer one has been delivered.

        Above the rate limit, a task in ``nursery`` delivers it later, even if the caller is
        cancelled. Raises `SourceError` if it is malformed, and `PostRateExceeded` if too many are
        already waiting.
        """
        pending_post = self._pending_post
        if pending_post is None:
            if self._post_limiter.take(post.arrival_time.mono):
                await self._deliver_report(post, get_monitors)
                return
            pending_post = self._pending_post = _PendingPost(post)
            nursery.start_soon(self._report_later, pending_post, get_monitors)
        else:
            pending_post.post = post
            self._counts["coalesced"] += 1
        if pending_post.waiter_count >= WAITING_POSTS_MAX:
            raise PostRateExceeded(
                f"this agent sends more than {POSTS_PER_S:g} reports per second, so only its "
                "newest report is kept; retry later"
            )
        pending_post.waiter_count += 1
        await pending_post.done_event.wait()
        if pending_post.error is not None:
            raise SourceError(str(pending_post.error)) from pending_post.error

    async def _report_later(
        self, pending_post: _PendingPost, get_monitors: Callable[[], WireMonitors]
    ) -> None:
        await trio.sleep(self._post_limiter.reserve(self._clock.now().mono))
        self._pending_post = None
        try:
            await self._deliver_report(pending_post.post, get_monitors)
        except SourceError as error:
            pending_post.error = error
        finally:
            pending_post.done_event.set()

    async def _deliver_report(self, post: Post, get_monitors: Callable[[], WireMonitors]) -> None:
        async with self._fifo_lock:
            await self._deliver(self._to_report(post, get_monitors()))

    def _to_report(self, post: Post, wire: WireMonitors) -> Report:
        can_trust = post.is_rich or self._can_trust_positions(self.fetched_monitors)
        match = self._matcher.match(post.body, wire, is_rich=post.is_rich, trust_position=can_trust)
        return Report(
            agent=self.agent,
            monitors=wire.monitors,
            votes=match.votes,
            arrived_mono=post.arrival_time.mono,
            arrived_wall=post.arrival_time.wall,
            reasons=match.reasons,
            complete=match.is_complete,
            via="receiver",
            cert_expiries=match.cert_expiries,
            origins=match.origins_by_index,
            https_redirects=match.https_redirects,
            pass_ages_s=match.pass_ages_s,
            error_counts=match.error_counts,
        )


log = logging.getLogger(__name__)

HTTP_LIMITS = HttpLimits(
    # Let the HTTP server accept one byte more than `BODY_BYTES_MAX`, so that the receiver rejects
    # an oversized body itself, with the same response as the Go healthd.
    body_bytes_max=BODY_BYTES_MAX + 1,
    # The idle timeout is well above any keep-alive interval, so that a POST does not race with the
    # closing of an idle connection.
    idle_s=300.0,
)
LIST_PROPAGATION_S = 120.0
"""How long the monitor list must be unchanged before all agents are assumed to have fetched it:
four of their sync intervals.
"""

type GetAgentNames = Callable[[], Collection[str]]


class HealthdReceiver:
    """A `ReportSource` that receives reports from remote agents over HTTPS with mutual TLS.

    ``get_agent_names`` returns the configured agent names, and is called for each request.
    """

    def __init__(
        self,
        *,
        host: str,
        port: int,
        tls_files: TlsFiles,
        get_agent_names: GetAgentNames,
        clock: Clock,
        alerts: Alerts,
        limits: HttpLimits = HTTP_LIMITS,
    ) -> None:
        self._host = host
        self._port = port
        self._tls_files = tls_files
        self._get_agent_names = get_agent_names
        self._clock = clock
        self._repeat_filter = RepeatedWarningFilter()
        self._refused_agents = RefusedAgentTracker(alerts, clock)
        self._certificate_alerts = AgentCertificateAlerter(alerts)
        self._listeners: Sequence[trio.SocketListener] = ()
        self._reloading_context: ReloadingContext | None = None
        self._counts: Counter[str] = Counter()
        self._handlers_by_agent: dict[str, AgentPostHandler] = {}
        self._wire_monitors = WireMonitors(MonitorList())
        self._encoded_at_mono: float | None = None
        self._deliver_report: DeliverReport | None = None
        self._nursery: trio.Nursery | None = None
        self._server = HttpServer(
            self._handle, limits=limits, on_error=self._on_error, on_refused=self._on_refused
        )

    @property
    def counters(self) -> Mapping[str, int]:
        """Request counts since startup, for the metrics.

        The names are ``posts``, ``unchanged``, ``coalesced``, ``lists`` and ``refused_<reason>``.
        """
        return self._counts

    @property
    def http(self) -> HttpStats:
        """The HTTP server's statistics, including TLS handshakes."""
        return self._server.stats

    @property
    def port(self) -> int:
        """The listening port; once open, the port that is actually bound."""
        return bound_port(self._listeners[0]) if self._listeners else self._port

    def recheck_if_up(self, monitors: Iterable[Monitor], seen_by: str) -> None:
        """Ask all agents except ``seen_by`` to recheck monitors that ``seen_by`` sees failing."""
        monitor_ids = self._ids_known_to_agents(list(monitors))
        now = self._clock.now()
        for name, handler in self._handlers_by_agent.items():
            if name != seen_by:
                handler.recheck_queue.add(monitor_ids, now.mono)

    def recheck(self, monitors: Iterable[Monitor]) -> None:
        """Ask all agents to check the given monitors immediately, regardless of their votes."""
        monitor_ids = self._ids_known_to_agents(list(monitors))
        now = self._clock.now()
        for handler in self._handlers_by_agent.values():
            handler.recheck_queue.add(monitor_ids, now.mono, is_forced=True)

    def _ids_known_to_agents(self, monitors: Collection[Monitor]) -> list[str]:
        """Return the monitors' ids, and their former ones while agents may have an older list."""
        ids = self._wire_monitors.ids_of(monitors)
        changed_mono = self._encoded_at_mono
        if changed_mono is not None and self._clock.now().mono < changed_mono + LIST_PROPAGATION_S:
            ids += self._wire_monitors.former_ids(monitors)
        return ids

    def request_reports(self) -> None:
        """Ask all agents to post their votes now, instead of at their next keep-alive."""
        for handler in self._handlers_by_agent.values():
            handler.recheck_queue.request_report()

    async def open(self) -> None:
        """Load the certificates and open the listening sockets, unless that is done already.

        Raises `TlsError` or `ListenError`.
        """
        if self._listeners:
            return
        self._reloading_context = ReloadingContext(self._tls_files, server_context)
        self._listeners = await open_tcp_listeners(self._port, self._host)

    async def aclose(self) -> None:
        """Close the listening sockets. Must not be called while the server is running."""
        for listener in self._listeners:
            await listener.aclose()
        self._listeners = ()

    async def run(self, deliver: DeliverReport, monitors: Observable[MonitorList]) -> None:
        """Serve agents until cancelled. Raises `TlsError` or `ListenError` if it cannot start."""
        await self.open()
        try:
            async with trio.open_nursery() as nursery:
                self._deliver_report = deliver
                self._nursery = nursery
                revision = monitors.revision
                await self._encode_monitor_list(monitors.value)
                nursery.start_soon(self._follow_monitors, monitors, revision)
                nursery.start_soon(self._refused_agents.run)
                listeners = [TlsListener(tcp, self._tls_context) for tcp in self._listeners]
                await self._server.serve(listeners)
        finally:
            self._deliver_report = self._nursery = None
            with trio.move_on_after(1, shield=True):
                await self.aclose()

    def _tls_context(self) -> ssl.SSLContext:
        assert self._reloading_context is not None
        return self._reloading_context.context()

    # --------------------------------------------------------------------------- the monitor list

    async def _follow_monitors(self, monitors: Observable[MonitorList], revision: int) -> None:
        while True:
            monitor_list = await monitors.wait_changed(revision)
            revision = monitors.revision
            await self._encode_monitor_list(monitor_list)

    async def _encode_monitor_list(self, monitors: MonitorList) -> None:
        if self._encoded_at_mono is not None and monitors == self._wire_monitors.monitors:
            return
        # Encode in a thread, because ten thousand monitors would stall the event loop.
        wire_monitors = await trio.to_thread.run_sync(WireMonitors, monitors, self._wire_monitors)
        self._wire_monitors, self._encoded_at_mono = wire_monitors, self._clock.now().mono

    def _can_trust_positions(self, fetched_monitors: WireMonitors | None) -> bool:
        """Return whether an agent's legacy statuses may be matched to monitors by position.

        The agent must have the current list: either it fetched it here, or the list is old enough
        to have been fetched elsewhere.
        """
        assert self._encoded_at_mono is not None
        list_age_s = self._clock.now().mono - self._encoded_at_mono
        return fetched_monitors is self._wire_monitors or list_age_s >= LIST_PROPAGATION_S

    # ------------------------------------------------------------------------------- the requests

    async def _handle(self, request: ServerRequest) -> Response:
        arrival_time = self._clock.now()
        if request.method not in ("GET", "POST"):
            raise self._refusal("method", 400, "Expected GET or POST.")
        name = self._authenticate(request)
        handler = self._handlers_by_agent.get(name)
        if handler is None:
            assert self._deliver_report is not None
            handler = AgentPostHandler(
                name, self._deliver_report, self._clock, self._counts, self._can_trust_positions
            )
            self._handlers_by_agent[name] = handler
        if request.method == "GET":
            if _accepts_type(request, RECHECK_MEDIA_TYPE):
                return await self._handle_recheck_poll(request, handler)
            return await self._serve_monitor_list(request, handler)
        if not 1 <= len(request.body) <= BODY_BYTES_MAX:
            message = f"Expected a body of 1 to {BODY_BYTES_MAX} bytes."
            raise self._refusal("length", 400, message)
        is_rich = lists_media_type(request.headers.get("content-type", ""), MONITORS_MEDIA_TYPE)
        handler.recheck_queue.needs_report = False
        await self._handle_post(handler, Post(request.body, is_rich, arrival_time))
        return Response()

    def _authenticate(self, request: ServerRequest) -> str:
        """Authenticate the request and return the configured agent's name, or raise `HttpError`."""
        name = request.headers.get("x-agent-name", "")
        if not name:
            raise self._refusal("no_name", 400, "Expected the header X-Agent-Name.")
        display_name = sanitize_message(name)
        certificate = request.peer.certificate_names
        certificate_names = certificate.names if certificate else frozenset()
        if name not in certificate_names:
            names_text = ", ".join(sorted(certificate_names)) or "nobody"
            self._alert_refused(
                name,
                request.peer,
                f"identifies as agent {display_name}, but its certificate is for "
                f"{sanitize_message(names_text)}",
                "set the agent's --name to a name in its certificate, or issue a new "
                f"certificate (dnslb pki issue {display_name} --role agent)",
            )
            message = f"The certificate is not for agent {_ascii(display_name)}."
            raise self._refusal("wrong_name", 403, message)
        if certificate is not None and (reason := certificate.agent_rejection_reason()) is not None:
            problem = f"identifies as agent {display_name}: {sanitize_message(reason)}"
            advice = f"issue an agent certificate (dnslb pki issue {display_name} --role agent)"
            self._alert_refused(name, request.peer, problem, advice)
            raise self._refusal("wrong_role", 403, "The certificate does not have the agent role.")
        self._certificate_alerts.retain(self._get_agent_names())
        if name not in self._get_agent_names():
            self._handlers_by_agent.pop(name, None)
            problem = f"identifies as agent {display_name}, a name that is not listed in `agents`"
            advice = "add the agent to `agents` in the configuration file, or stop that process"
            self._alert_refused(name, request.peer, problem, advice)
            raise self._refusal(
                "not_configured",
                403,
                f"Agent {_ascii(display_name)} is not listed in `agents` in dnslb's configuration.",
            )
        self._require_protocol_version(name, request)
        self._refused_agents.record_accepted(name, request.peer.limit_key)
        if certificate is not None:
            self._certificate_alerts.record(name, certificate.validity, self._clock.now().wall)
        return name

    def _require_protocol_version(self, name: str, request: ServerRequest) -> None:
        """Raise `HttpError` if a dnslb agent speaks another version of the protocol.

        The legacy list is no substitute: it lacks services and timeouts, so the agent would vote on
        other checks than the configured ones.
        """
        header = "accept" if request.method == "GET" else "content-type"
        if (version := other_version(request.headers.get(header, ""))) is None:
            return
        problem = (
            f"runs agent {name} with version {version} of the agent protocol, but this instance "
            f"needs version {PROTOCOL_VERSION}"
        )
        advice = f"run the same release of dnslb on agent {name} as on the leader"
        self._alert_refused(name, request.peer, problem, advice)
        raise self._refusal(
            "wrong_version",
            406 if request.method == "GET" else 415,
            f"This agent speaks version {version} of the agent protocol, but the server needs "
            f"version {PROTOCOL_VERSION}. Run the same release of dnslb on both.",
        )

    async def _handle_recheck_poll(
        self, request: ServerRequest, handler: AgentPostHandler
    ) -> Response:
        if not handler.recheck_queue.poll_limiter.take(self._clock.now().mono):
            message = "This agent polls the list of endpoints to recheck too often; retry later."
            raise self._refusal("too_fast", 429, message)
        requests = await handler.recheck_queue.wait(request.stop_event, self._clock)
        return Response(body=encode_rechecks(requests), content_type=RECHECK_MEDIA_TYPE)

    async def _serve_monitor_list(
        self, request: ServerRequest, handler: AgentPostHandler
    ) -> Response:
        if not handler.list_fetch_limiter.take(self._clock.now().mono):
            raise self._refusal("too_fast", 429, "Monitor list requests are too frequent.")
        self._counts["lists"] += 1
        wire = self._wire_monitors
        if _accepts_type(request, MONITORS_MEDIA_TYPE):
            return Response(body=wire.rich_body, content_type=MONITORS_MEDIA_TYPE)
        handler.fetched_monitors = wire
        if wire.omitted_urls:
            self._warn(
                ("left out", handler.agent, wire),
                "agent %s supports only the legacy monitor list, so it does not run or vote "
                "on %d health checks: %s",
                handler.agent,
                len(wire.omitted_urls),
                join_limited(wire.omitted_urls, 5, keep_dots=True),
            )
            if wire.is_legacy_list_empty:
                # An agent without checks may never post. It is running, though, and the status
                # must give the real reason for its missing votes.
                no_statuses = Post(b"[]", is_rich=False, arrival_time=self._clock.now())
                await self._handle_post(handler, no_statuses)
        return Response(body=wire.legacy_body)

    async def _handle_post(self, handler: AgentPostHandler, post: Post) -> None:
        assert self._nursery is not None
        self._counts["posts"] += 1
        try:
            await handler.handle_post(post, lambda: self._wire_monitors, self._nursery)
        except PostRateExceeded as error:
            raise self._refusal("too_fast", 429, str(error)) from error
        except SourceError as error:
            text = "agent %s sent a malformed report: %s"
            self._warn(("malformed", handler.agent), text, handler.agent, error)
            raise self._refusal("malformed", 400, _ascii(str(error))) from error

    # --------------------------------------------------------------- what goes wrong, in words

    def _refusal(self, kind: str, status: int, message: str) -> HttpError:
        self._counts[f"refused_{kind}"] += 1
        return HttpError(status, message, (("retry-after", "1"),) if status == 429 else ())

    def _warn(self, dedup_key: tuple[object, ...], message: str, *args: object) -> None:
        if self._repeat_filter.should_log(dedup_key, self._clock.now().mono):
            log.warning(message, *args)

    def _alert_refused(self, name: str, peer: PeerIdentity, problem: str, advice: str) -> None:
        """Raise an alert about a refused agent. ``problem`` describes what the peer did."""
        severity: Severity = "warning" if name in self._get_agent_names() else "info"
        host = peer.address[0] if peer.address else "an unknown address"
        message = f"refused reports from {host}, which {problem}"
        self._refused_agents.add(severity, sanitize_message(name), peer.limit_key, message, advice)

    def _on_refused(self, reason: RejectionReason, peer: PeerIdentity, message: str) -> None:
        """Log a connection that the HTTP server rejected before reading a request."""
        if reason in (
            RejectionReason.DISCONNECTED,
            RejectionReason.EVICTED,
            RejectionReason.GRACE_ENDED,
        ):
            return
        text = "a connection to the agent port from %s failed: %s"
        self._warn((reason, peer.limit_key), text, peer, sanitize_message(message))

    def _on_error(self, error: Exception) -> None:
        self._counts["errors"] += 1
        log.error("a request failed because of a bug in dnslb", exc_info=error)


def _accepts_type(request: ServerRequest, media_type: str) -> bool:
    return lists_media_type(request.headers.get("accept", ""), media_type)


def _ascii(text: str) -> str:
    return text.encode("ascii", "replace").decode("ascii")
