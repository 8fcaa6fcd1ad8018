"""A certificate that the agent or its upstream rejects is reported with the reason."""

import re
import socket
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from dnslb.net.tls import TlsFiles, server_context
from tests.agent.loopback import UpstreamFactory, expect_fetch_failure, start_tls_server
from tests.doubles.healthd import FakeGoHealthd


@pytest.fixture
def upstream_factory(tmp_path: Path) -> UpstreamFactory:
    return UpstreamFactory(tmp_path)


@pytest.fixture
async def healthd(upstream_factory: UpstreamFactory, nursery: trio.Nursery) -> FakeGoHealthd:
    server = FakeGoHealthd(upstream_factory.server_files, ["tcp://10.0.0.1:80"])
    await nursery.start(server.serve)
    return server


async def test_server_certificate_from_unknown_ca_is_rejected(
    upstream_factory: UpstreamFactory, healthd: FakeGoHealthd
) -> None:
    files = upstream_factory.authority.issue(
        common_name="fra-1", trusted_ca=upstream_factory.untrusted_authority
    )
    message, was_reached = await expect_fetch_failure(
        upstream_factory.make_upstream(healthd.url, files)
    )
    assert message == "the server's certificate was not issued by the CA in --ca"
    assert not was_reached


async def test_server_certificate_for_another_address_is_rejected(
    upstream_factory: UpstreamFactory, nursery: trio.Nursery
) -> None:
    healthd = FakeGoHealthd(upstream_factory.authority.issue("192.0.2.1", name="elsewhere"), [])
    await nursery.start(healthd.serve)
    message, _ = await expect_fetch_failure(upstream_factory.make_upstream(healthd.url))
    assert message == "the server's certificate is not valid for 127.0.0.1"


def tls_files_without_certificate(upstream_factory: UpstreamFactory) -> TlsFiles:
    return TlsFiles(ca=upstream_factory.authority.ca_file)


def issue_untrusted_certificate(upstream_factory: UpstreamFactory) -> TlsFiles:
    return upstream_factory.untrusted_authority.issue(
        common_name="fra-1", trusted_ca=upstream_factory.authority
    )


def issue_expired_certificate(upstream_factory: UpstreamFactory) -> TlsFiles:
    return upstream_factory.authority.issue(common_name="fra-1", expired=True)


@pytest.mark.parametrize("tls_version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    ("make_files", "pattern"),
    [
        (
            tls_files_without_certificate,
            "the peer requires a certificate|the peer accepted none of",
        ),
        (
            issue_untrusted_certificate,
            r"the peer rejected our certificate, because it does not trust our CA",
        ),
        (issue_expired_certificate, r"the peer rejected our certificate as expired"),
    ],
)
async def test_rejection_of_client_certificate_is_reported(
    upstream_factory: UpstreamFactory,
    nursery: trio.Nursery,
    tls_version: ssl.TLSVersion,
    make_files: Callable[[UpstreamFactory], TlsFiles],
    pattern: str,
) -> None:
    async def handler(stream: trio.SSLStream[trio.SocketStream], connection_index: int) -> None:
        raise AssertionError("the handshake cannot succeed")

    url = await start_tls_server(nursery, upstream_factory.server_files, handler, tls_version)
    message, was_reached = await expect_fetch_failure(
        upstream_factory.make_upstream(url, make_files(upstream_factory))
    )
    # The alert may be lost to a reset; then only the hang-up is seen.
    assert re.fullmatch(f"{pattern}|.* (closed|disconnected) .* rejected our certificate", message)
    assert not was_reached


async def test_agent_name_that_does_not_match_certificate_is_reported(
    upstream_factory: UpstreamFactory, healthd: FakeGoHealthd
) -> None:
    files = upstream_factory.authority.issue(common_name="ams-1")
    message, was_reached = await expect_fetch_failure(
        upstream_factory.make_upstream(healthd.url, files)
    )
    assert message == (
        "the server rejected agent 'fra-1' (HTTP 403, \"agent name and certificate do not match\")"
    )
    assert was_reached
    await upstream_factory.aclose()


def reject_one_handshake(sock: socket.socket, context: ssl.SSLContext) -> None:
    """Run a blocking server that sends its reason for rejecting a certificate, as OpenSSL and Go
    do.
    """
    connection, _ = sock.accept()
    with connection, connection.dup() as raw_socket:
        with pytest.raises(ssl.SSLError):
            context.wrap_socket(connection, server_side=True)
        # Read to the end: closing earlier would reset the connection, and the alert with it.
        raw_socket.settimeout(10)
        while raw_socket.recv(10_000):
            pass


@pytest.mark.parametrize("tls_version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    ("make_files", "pattern"),
    [
        (
            tls_files_without_certificate,
            "the peer (requires a certificate, but we presented none|accepted none of .*)",
        ),
        (
            issue_untrusted_certificate,
            r"the peer rejected our certificate, because it does not trust our CA",
        ),
        (issue_expired_certificate, r"the peer rejected our certificate as expired"),
    ],
)
async def test_certificate_rejection_includes_reason_sent_by_server(
    upstream_factory: UpstreamFactory,
    nursery: trio.Nursery,
    tls_version: ssl.TLSVersion,
    make_files: Callable[[UpstreamFactory], TlsFiles],
    pattern: str,
) -> None:
    context = server_context(upstream_factory.server_files)
    context.maximum_version = tls_version
    with socket.create_server(("127.0.0.1", 0)) as sock:
        async with trio.open_nursery() as server_nursery:
            server_nursery.start_soon(trio.to_thread.run_sync, reject_one_handshake, sock, context)
            upstream = upstream_factory.make_upstream(
                f"https://127.0.0.1:{sock.getsockname()[1]}/", make_files(upstream_factory)
            )
            message, was_reached = await expect_fetch_failure(upstream)
            await upstream.aclose()
    assert re.fullmatch(pattern, message)
    assert not was_reached
