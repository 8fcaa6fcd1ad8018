"""Runs one member's Raft listener, and connects to it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import trio
import trio.testing

from dnslb.cli.certificates.ca import CertificateAuthority, CertificateRequest
from dnslb.cli.framework.certificate_roles_lifetimes import Role
from dnslb.config.config import RaftConfig, TlsPaths
from dnslb.config.syntax.flag_types import Address
from dnslb.control.handlers import ControlHandlers
from dnslb.control.metrics.families import Counters
from dnslb.daemon.listeners.raft import RaftListener
from dnslb.net.clock import wall_s
from dnslb.net.tls import TlsFiles, client_context
from tests.doubles.operations import INSTANCE_INFO, FakeOperations, make_status
from tests.fake_clock import FakeClock

STATUS_REQUEST = b"GET /v1/status HTTP/1.0\r\nHost: x\r\n\r\n"


def ensure_tls_files(
    pki_dir: Path, name: str, role: Role = "member", **overrides: object
) -> TlsPaths:
    tls_paths = TlsPaths(pki_dir / "ca.crt", pki_dir / f"{name}.crt", pki_dir / f"{name}.key")
    if tls_paths.crt is not None and not tls_paths.crt.exists():
        hosts = ("127.0.0.1",) if role == "member" else ()
        CertificateAuthority(pki_dir, wall_s()).issue_to_files(
            CertificateRequest(name, role, hosts)
        )
    return replace(tls_paths, **overrides)  # type: ignore[arg-type]


def config(
    tls_paths: TlsPaths | None = None, port: int = 0, *, is_insecure: bool = False
) -> RaftConfig:
    address = Address("127.0.0.1", port)
    tls_options = (
        {}
        if tls_paths is None
        else {"ca": tls_paths.ca, "crt": tls_paths.crt, "key": tls_paths.key}
    )
    return RaftConfig(address=address, bind=address, insecure=is_insecure, **tls_options)


class RaftListenerHarness:
    """One member's Raft listener, which echoes what members send."""

    def __init__(self, raft_config: RaftConfig) -> None:
        self.operations = FakeOperations(make_status())
        self.counters = Counters()
        self.listener = RaftListener(
            raft_config, "fra-1", Path("/run/dnslb/here.sock"), self.counters
        )
        self.peer_verification_results: list[tuple[str | None, ...]] = []
        self.handlers = ControlHandlers(
            self.operations, self.operations, INSTANCE_INFO, FakeClock()
        )

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.listener.port}"

    async def accept(self, stream: trio.abc.Stream, prefix: bytes) -> None:
        self.peer_verification_results.append(
            tuple(self.listener.tls.verify_peer(stream, name) for name in ("fra-1", "fra-2"))
        )
        await stream.send_all(prefix + bytes(await stream.receive_some()))


@asynccontextmanager
async def running_listener(raft_config: RaftConfig) -> AsyncIterator[RaftListenerHarness]:
    raft_port = RaftListenerHarness(raft_config)
    await raft_port.listener.open()
    async with trio.open_nursery() as nursery:
        await nursery.start(raft_port.listener.serve, raft_port.handlers, raft_port.accept)
        yield raft_port
        raft_port.listener.stop_serving()
    await raft_port.listener.aclose()
    assert raft_port.counters.exception_count == 0


async def connect_tcp(address: str) -> trio.abc.Stream:
    host, _, port = address.rpartition(":")
    return await trio.open_tcp_stream(host, int(port))


async def dial_tls(address: str, tls_paths: TlsPaths) -> trio.abc.Stream:
    """Connect with this certificate, whether or not it is a member's."""
    context = client_context(TlsFiles(tls_paths.ca, tls_paths.crt, tls_paths.key))
    stream = trio.SSLStream(await connect_tcp(address), context, server_hostname="127.0.0.1")
    await stream.do_handshake()
    return stream


async def send_request(stream: trio.abc.Stream, raw_request: bytes) -> bytes:
    async with stream:
        await stream.send_all(raw_request)
        return b"".join([bytes(chunk) async for chunk in stream])
