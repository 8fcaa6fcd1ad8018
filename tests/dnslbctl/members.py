"""Fake cluster members on real sockets, with the shared port, TLS and the control API.

The API serves a status that the test sets, and Raft connections are closed. Each member runs in its
own thread, because dnslbctl blocks.
"""

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest
import trio

from dnslb.cli.certificates.ca import CertificateAuthority, CertificateRequest, create_ca
from dnslb.control.access_policy import AccessPolicy
from dnslb.control.handlers import ControlHandlers
from dnslb.control.server import ControlServer, make_remote_server
from dnslb.net.clock import wall_s
from dnslb.net.http.server_connection import RejectionReason
from dnslb.net.listeners import PeerIdentity, bound_port, open_tcp_listeners, open_unix_listener
from dnslb.net.shared_port import SharedPort
from dnslb.net.tls import TlsFiles, server_context
from dnslbctl.__main__ import main, raftadmin
from tests.dnslbctl.daemon import FrozenClock
from tests.doubles.operations import INSTANCE_INFO, FakeOperations, make_status
from tests.patience import WAIT_TIMEOUT_S


@dataclass
class FakeMember:
    """A fake member that listens and is addressed at ``host``, with TLS unless ``tls_files``
    is None.
    """

    socket_path: Path
    tls_files: TlsFiles | None = None
    host: str = "127.0.0.1"
    fake_ops: FakeOperations = field(default_factory=lambda: FakeOperations(make_status()))
    refusals: list[tuple[RejectionReason, PeerIdentity, str]] = field(default_factory=list)
    errors: list[Exception] = field(default_factory=list)
    received_raft_prefixes: list[bytes] = field(default_factory=list)
    port: int = 0

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    def start(self) -> None:
        self._started_event = threading.Event()
        self._thread = threading.Thread(target=trio.run, args=(self._run,))
        self._thread.start()
        assert self._started_event.wait(WAIT_TIMEOUT_S)

    def stop(self) -> None:
        self._trio_token.run_sync_soon(self._stop_event.set)
        self._thread.join(10)
        assert not self._thread.is_alive()
        assert self.errors == []

    async def _run(self) -> None:
        self._trio_token, self._stop_event = trio.lowlevel.current_trio_token(), trio.Event()
        on_error = self.errors.append
        control_server = ControlServer(
            ControlHandlers(self.fake_ops, self.fake_ops, INSTANCE_INFO, FrozenClock()),
            on_error=on_error,
        )
        remote_server = make_remote_server(
            control_server.handlers,
            AccessPolicy(str(self.socket_path)),
            on_error=on_error,
            on_refused=lambda *refusal: self.refusals.append(refusal),
        )
        tls_context = server_context(self.tls_files) if self.tls_files else None
        shared_port = SharedPort(
            serve_http=remote_server.serve_stream,
            serve_other=self._record_raft_prefix,
            get_tls_context=(lambda: tls_context) if tls_context else None,
            on_refused=lambda *refusal: self.refusals.append(refusal),
        )
        listeners = await open_tcp_listeners(self.port, self.host)
        self.port = bound_port(listeners[0])
        async with trio.open_nursery() as nursery:
            unix_listener = await open_unix_listener(self.socket_path)
            await nursery.start(lambda **kwargs: control_server.serve([unix_listener], **kwargs))
            await nursery.start(shared_port.serve, listeners)
            self._started_event.set()
            await self._stop_event.wait()
            for server in (control_server, remote_server, shared_port):
                server.shutdown()

    async def _record_raft_prefix(
        self, stream: trio.abc.Stream, *, received: bytes, peer: PeerIdentity
    ) -> None:
        self.received_raft_prefixes.append(received)


@contextmanager
def running_members(*members: FakeMember) -> Iterator[None]:
    for member in members:
        member.start()
    try:
        yield
    finally:
        for member in members:
            member.stop()


class Pki:
    """A CA as ``dnslb pki`` makes it, and what it issues."""

    def __init__(self, directory: Path, *, age_days: float = 0) -> None:
        self.directory = directory
        self._issued_wall = wall_s() - age_days * 86_400
        create_ca(directory, 30, self._issued_wall)

    def issue(self, request: CertificateRequest, *, trusted_ca: Path | None = None) -> TlsFiles:
        files = CertificateAuthority(self.directory, self._issued_wall).issue_to_files(request)
        return TlsFiles(trusted_ca or self.directory / "ca.crt", files.cert_path, files.key)

    def issue_member_certificate(self, name: str, *hosts: str) -> TlsFiles:
        return self.issue(CertificateRequest(name, "member", hosts or ("127.0.0.1",)))


def tls_flags(files: TlsFiles) -> list[str]:
    """Return the TLS options for dnslbctl."""
    paths_by_flag: Mapping[str, Path | None] = {"ca": files.ca, "crt": files.cert, "key": files.key}
    return [arg for name, path in paths_by_flag.items() for arg in (f"--{name}", str(path))]


class CliRunner:
    """Runs dnslbctl or raftadmin in this process, and returns its results."""

    def __init__(self, capfd: pytest.CaptureFixture[str]) -> None:
        self._capfd = capfd

    def ctl(self, *args: str) -> tuple[int, str, str]:
        exit_code = main(args)
        captured = self._capfd.readouterr()
        return exit_code, captured.out, captured.err

    def raftadmin(self, *args: str) -> tuple[int, str, str]:
        exit_code = raftadmin(args)
        captured = self._capfd.readouterr()
        return exit_code, captured.out, captured.err

    def run_ctl_expecting_error(self, *args: str) -> tuple[int, str]:
        exit_code, stdout, stderr = self.ctl(*args)
        assert stdout == ""
        return exit_code, stderr
