"""The daemon's listeners: the metrics port, the control socket and the Raft port.

The request handlers are in `dnslb.control.metrics`, `dnslb.control` and `dnslb.election.raft`.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import trio

from dnslb import __version__
from dnslb.api.alert_kinds import Kind
from dnslb.api.codec import to_time
from dnslb.config.config import Config, RaftConfig
from dnslb.control.access_policy import AccessPolicy
from dnslb.control.handlers import ControlHandlers
from dnslb.control.metrics.families import BuildInfo, Counters
from dnslb.control.metrics.server import LIMITS as METRICS_LIMITS, NotReady, make_handler
from dnslb.control.serializers import (
    HttpStatusLookup,
    InstanceInfo,
    RoundTripLookup,
    no_http_status,
    no_round_trip,
)
from dnslb.control.server import ControlServer, make_remote_server
from dnslb.control.watch import ForwardToLeader
from dnslb.model.election.lease import Lease
from dnslb.model.views.status import Severity
from dnslb.net.clock import Clock, mono_s, wall_s
from dnslb.net.http.server import HttpServer
from dnslb.net.http.server_connection import OnRefused, RejectionReason
from dnslb.net.listeners import (
    ListenError,
    PeerIdentity,
    UnixListener,
    bound_port,
    join_address,
    open_tcp,
    open_unix,
    split_address,
)
from dnslb.net.shared_port import SharedPort
from dnslb.net.tls import (
    CertificateNames,
    OwnCertificate,
    OwnCertificateRejected,
    ReloadingContext,
    TlsError,
    TlsFiles,
    client_context,
    read_own_certificate,
    server_context,
)
from dnslb.ports import Alerts, Cluster, Operations

log = logging.getLogger(__name__)
CLOSE_S_MAX = 1.0


class Listeners:
    """The metrics port and the control socket.

    They are opened first, so that nothing else starts if one is unavailable. If the default metrics
    port is in use, a free port is chosen and a warning is logged; an explicitly configured port
    that is in use is an error.
    """

    def __init__(self, config: Config, counters: Counters) -> None:
        self._config = config
        self._counters = counters
        self._ports: list[trio.SocketListener] = []
        self._socket: UnixListener | None = None
        self._servers: list[HttpServer] = []

    @property
    def port(self) -> int:
        """The port that serves /metrics; 0 until it is open."""
        return bound_port(self._ports[0]) if self._ports else 0

    async def open(self) -> None:
        """Open the metrics port and the control socket. Raises `ListenError`."""
        config = self._config
        self._ports = await self._open_port()
        self._socket = await open_unix(config.control_socket, group=config.control_group)

    async def _open_port(self) -> list[trio.SocketListener]:
        config = self._config
        try:
            return await open_tcp(config.port, config.listen)
        except ListenError as error:
            if config.port_given or not error.in_use:
                raise
            listeners = await open_tcp(0, config.listen)
            where = join_address(config.listen, bound_port(listeners[0]))
            log.warning(
                "port %d is in use; serving metrics at http://%s/metrics instead",
                config.port,
                where,
            )
            return listeners

    async def serve(
        self,
        operations: Operations,
        cluster: Cluster,
        clock: Clock,
        not_ready: NotReady,
        *,
        lease: Callable[[], Lease | None],
        fenced: Callable[[], bool],
        elsewhere: ForwardToLeader | None = None,
        round_trip_s: RoundTripLookup = no_round_trip,
        status_of: HttpStatusLookup = no_http_status,
        task_status: trio.TaskStatus[ControlHandlers] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve metrics and the control API until both are shut down and their clients have
        disconnected.

        The control API's handlers are returned through ``task_status``, because the Raft port also
        serves them.
        """
        assert self._socket is not None
        config, started = self._config, clock.now()
        provider = config.provider_text
        build = BuildInfo(
            __version__,
            config.election,
            provider,
            config.instance_id,
            started,
        )
        self.info = info = InstanceInfo(
            instance_id=config.instance_id,
            version=__version__,
            election=config.election,
            port=self.port,
            started=started,
            socket=str(config.control_socket),
            owner_id=config.owner_id,
            provider=provider or None,
            fenced=fenced(),
            address=str(config.raft.address) if config.raft is not None else "",
        )
        metrics = HttpServer(
            make_handler(
                operations.status, lease, cluster.view, self._counters, build, clock, not_ready
            ),
            limits=METRICS_LIMITS,
            on_error=self._failed,
            on_refused=self._refused("metrics"),
        )
        control = ControlServer(
            operations,
            cluster,
            info,
            clock,
            on_error=self._failed,
            on_refused=self._refused("control"),
            elsewhere=elsewhere,
            round_trip_s=round_trip_s,
            status_of=status_of,
        )
        self._servers = [control, metrics]
        async with trio.open_nursery() as nursery:
            await nursery.start(metrics.serve, self._ports)
            await nursery.start(control.serve, [self._socket])
            task_status.started(control.handlers)

    def shut_control(self) -> None:
        """Stop accepting commands.

        The metrics port stays open, so /readyz can report the shutdown.
        """
        for server in self._servers[:1]:
            server.shutdown()

    def shut(self) -> None:
        for server in self._servers:
            server.shutdown()

    async def aclose(self) -> None:
        """Close the sockets and remove the control socket's file."""
        with trio.move_on_after(CLOSE_S_MAX, shield=True):
            for listener in (*self._ports, *([self._socket] if self._socket else [])):
                await listener.aclose()

    def _failed(self, error: Exception) -> None:
        self._counters.faults += 1
        log.error("internal error while handling a request", exc_info=error)

    def _refused(self, listener: str) -> OnRefused:
        def count(kind: RejectionReason, peer: PeerIdentity, sentence: str) -> None:
            self._counters.refused[(listener, kind.value)] += 1
            log.debug("%s: refused %s: %s", listener, peer, sentence)

        return count


Accept = Callable[[trio.abc.Stream, bytes], Awaitable[None]]
"""Serves a connection opened by another member, given the bytes that were already read from it."""
Dial = Callable[[str], Awaitable[trio.abc.Stream]]
"""Opens a stream to ``host:port``; raises OSError or trio.BrokenResourceError."""

LISTENER = "raft"
NAMED_AGAIN_S = 3600.0
NAMED_MAX = 256
_USE_OUR_RAFTADMIN = "; instead of the Go raftadmin, use the raftadmin that is installed with dnslb"
LOOK_S, LOOK_AGAIN_S = 60.0, 1.0
ENDS_SOON_S = 30 * 86_400.0
ENDS_SOON_SHARE = 0.2
"""The expiry warning is raised only when less than this fraction of a certificate's lifetime is
left. Short-lived certificates that are renewed daily therefore cause no warnings.
"""
ENDS, NOT_IN_FORCE = Kind.CERTIFICATE_ENDS, Kind.CERTIFICATE_NOT_IN_FORCE


class RaftListener:
    """The Raft port, which carries member traffic and the control API for remote operators.

    With TLS configured, both ends of every connection must present a certificate. Without TLS, only
    loopback addresses are served, unless ``--raft-insecure`` is set, which logs a warning. The port
    is opened before anything else starts, and served once the control API is ready.
    """

    def __init__(
        self, config: RaftConfig, instance_id: str, control_socket: Path, counters: Counters
    ) -> None:
        self._config = config
        self._instance_id = instance_id
        self._own_certificate: OwnCertificate | None = None
        self.permission = AccessPolicy(str(control_socket), insecure=config.insecure)
        self._counters = counters
        self._listeners: list[trio.SocketListener] = []
        self._server_tls: ReloadingContext | None = None
        self._client_tls: ReloadingContext | None = None
        self._serving: tuple[SharedPort, HttpServer] | None = None
        self._logged_at: dict[tuple[object, str], float] = {}

    @property
    def port(self) -> int:
        """The port being listened on; 0 until it is open."""
        return bound_port(self._listeners[0]) if self._listeners else 0

    @property
    def tls_problem(self) -> TlsError | None:
        """The error that prevents the latest certificate files from being used, if any."""
        return self._server_tls.problem if self._server_tls else None

    async def open(self) -> None:
        """Read the certificates and open the sockets. Raises `TlsError` or `ListenError`."""
        config = self._config
        self.load_certificates()
        if config.tls is None and config.insecure:
            log.warning(
                "--raft-insecure: anyone who can reach %s can impersonate a member and "
                "control DNS; create certificates with dnslb pki",
                config.bind
                if config.bind.host
                else f"port {config.bind.port} on any address of this machine",
            )
        self._listeners = await open_tcp(config.bind.port, config.bind.host)

    def load_certificates(self) -> None:
        """Read the certificates, if TLS is configured. Raises `TlsError`."""
        config = self._config
        if config.tls is not None:
            files = TlsFiles(config.tls.ca, config.tls.crt, config.tls.key)
            # Log unusable certificate files only at debug level, because `check_certificate` raises
            # an alert for them.
            quietly = partial(log.debug, "%s")
            self._server_tls = ReloadingContext(files, self._server_context, on_problem=quietly)
            self._client_tls = ReloadingContext(files, self._client_context, on_problem=quietly)

    # ----------------------------------------------------------------------- our own certificate

    def _server_context(self, files: TlsFiles) -> ssl.SSLContext:
        self._own_certificate = self._validate_own_certificate(files)
        return server_context(files)

    def _client_context(self, files: TlsFiles) -> ssl.SSLContext:
        self._validate_own_certificate(files)
        return client_context(files)

    def _validate_own_certificate(self, files: TlsFiles) -> OwnCertificate:
        """Validate this member's certificate now, rather than letting its peers reject it later.

        Raises `TlsError` if they would.
        """
        host = self._config.address.host
        step = (
            f"issue a valid certificate with: dnslb pki issue {self._instance_id} --role member "
            f"--host {host}"
        )
        try:
            own = read_own_certificate(files, host)
        except OwnCertificateRejected as error:
            raise TlsError(f"{error}; {step}", file=error.file) from error
        why = own.names.why_not_member(self._instance_id)
        if why is not None:
            raise TlsError(f"{files.cert}: {why}; {step}", file=files.cert)
        return own

    async def watch(self, alerts: Alerts) -> None:
        """Periodically alert if this member's certificate expires soon or its replacement files are
        unusable.
        """
        while True:
            self.check_certificate(alerts, wall_s())
            is_looking = self._server_tls is not None and self._server_tls.is_reloading
            await trio.sleep(LOOK_AGAIN_S if is_looking else LOOK_S)

    def check_certificate(self, alerts: Alerts, wall: float) -> None:
        """Check this member's certificate files once, and raise or clear their alerts."""
        if self._server_tls is None or self._own_certificate is None:
            return
        # Requesting the TLS context rereads the certificate files if they have changed.
        self._server_tls.context()
        problem, own, subject = self._server_tls.problem, self._own_certificate, self._instance_id
        if problem is None:
            alerts.clear(NOT_IN_FORCE, subject)
        else:
            sentence = (
                f"{problem}; dnslb keeps using the old certificate for now, but a restart will "
                "fail until the files are fixed"
            )
            alerts.put(
                "warning",
                NOT_IN_FORCE,
                subject,
                sentence,
                "replace the certificate files with valid ones",
            )
        if (said := _validity_alert(own, wall)) is None:
            alerts.clear(ENDS, subject)
        else:
            step = (
                f"create a new certificate and key with dnslb cluster renew {subject}, then "
                "install them"
            )
            severity, sentence = said
            alerts.put(severity, ENDS, subject, sentence, step)

    # ------------------------------------------------------------------- the other ends of streams

    def secured(self, dial: Dial) -> Dial:
        """Wrap ``dial`` so that it also performs a TLS handshake when TLS is configured."""

        async def dial_tls(address: str) -> trio.abc.Stream:
            stream = await dial(address)
            if self._client_tls is None:
                return stream
            host, _ = split_address(address)
            secured = trio.SSLStream(stream, self._client_tls.context(), server_hostname=host)
            try:
                await secured.do_handshake()
            except BaseException:
                await trio.aclose_forcefully(secured)
                raise
            return secured

        return dial_tls

    def verify_peer(self, stream: trio.abc.Stream, instance_id: str) -> str | None:
        """Return why the peer's certificate does not identify it as member ``instance_id``.

        Return None if it does, or if TLS is not configured. Call this after the handshake.
        """
        if self._server_tls is None:
            return None
        if not isinstance(stream, trio.SSLStream):
            return "the connection does not use TLS"
        names = CertificateNames.from_peercert(stream.getpeercert())
        return names.why_not_member(instance_id)

    # ---------------------------------------------------------------------------------- serving

    async def serve(
        self,
        handlers: ControlHandlers,
        accept: Accept,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve the Raft port until it is shut down and its clients have disconnected.

        An exception from ``accept`` also ends it.
        """

        async def others(stream: trio.abc.Stream, *, received: bytes, peer: PeerIdentity) -> None:
            await accept(stream, received)

        remote = make_remote_server(
            handlers, self.permission, on_error=self._failed, on_refused=self._refused
        )
        shared = SharedPort(
            http=remote.serve_stream,
            others=others,
            tls=self._server_tls.context if self._server_tls else None,
            on_refused=self._refused,
        )
        self._serving = shared, remote
        await shared.serve(self._listeners, task_status=task_status)

    def shut(self) -> None:
        """Stop accepting connections and close the HTTP ones.

        Member connections are closed by ``accept``.
        """
        for server in self._serving or ():
            server.shutdown()

    async def aclose(self) -> None:
        with trio.move_on_after(CLOSE_S_MAX, shield=True):
            for listener in self._listeners:
                await listener.aclose()

    def _failed(self, error: Exception) -> None:
        self._counters.faults += 1
        log.error("internal error while handling a request", exc_info=error)

    def _refused(self, kind: RejectionReason, peer: PeerIdentity, sentence: str) -> None:
        self._counters.refused[(LISTENER, kind.value)] += 1
        if kind is RejectionReason.HTTP2:
            # The Go raftadmin reconnects forever and prints no error, so this log line is the
            # operator's only hint.
            sentence += _USE_OUR_RAFTADMIN
        # Limit repeated warnings, since anyone who can connect could otherwise flood the log.
        needs_fix = kind in (RejectionReason.HANDSHAKE_FAILED, RejectionReason.HTTP2)
        new = needs_fix and self._is_new((peer.limit_key, sentence))
        level = logging.WARNING if new else logging.DEBUG
        log.log(level, "a connection to the Raft port from %s failed: %s", peer, sentence)

    def _is_new(self, what: tuple[object, str]) -> bool:
        now = mono_s()
        if now - self._logged_at.get(what, -NAMED_AGAIN_S) < NAMED_AGAIN_S:
            return False
        if len(self._logged_at) >= NAMED_MAX:
            del self._logged_at[next(iter(self._logged_at))]
        self._logged_at[what] = now
        return True


def _validity_alert(own: OwnCertificate, wall: float) -> tuple[Severity, str] | None:
    """Return the severity and text of an alert if the certificate is expired, not yet valid or
    expiring soon.
    """
    ends, begins = to_time(own.ends_wall), to_time(own.begins_wall)
    soon_s = min(ENDS_SOON_S, ENDS_SOON_SHARE * (own.ends_wall - own.begins_wall))
    if own.ends_wall <= wall:
        return "critical", f"this member's certificate expired at {ends}: other members reject it"
    if own.begins_wall > wall:
        return "critical", (
            f"this member's certificate is not valid before {begins}, so other members reject it"
        )
    if own.ends_wall <= wall + soon_s:
        return "warning", (
            f"this member's certificate expires at {ends}; after that, other members will reject it"
        )
    return None
