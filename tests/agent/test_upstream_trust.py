"""A certificate that the agent or its upstream rejects is reported with the reason."""

from __future__ import annotations

import re
import socket
import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from dnslb.net.tls import TlsFiles, server_context
from tests.agent.loopback import UpstreamFactory, expect_failure, serve
from tests.doubles.healthd import GoHealthd


@pytest.fixture
def authorities(tmp_path: Path) -> UpstreamFactory:
    return UpstreamFactory(tmp_path)


@pytest.fixture
async def healthd(authorities: UpstreamFactory, nursery: trio.Nursery) -> GoHealthd:
    server = GoHealthd(authorities.server_files, ["tcp://10.0.0.1:80"])
    await nursery.start(server.serve)
    return server


async def test_server_certificate_from_unknown_ca_is_rejected(
    authorities: UpstreamFactory, healthd: GoHealthd
) -> None:
    files = authorities.authority.issue(
        common_name="fra-1", trusted_ca=authorities.untrusted_authority
    )
    sentence, was_reached = await expect_failure(authorities.upstream(healthd.url, files))
    assert sentence == "the server's certificate was not issued by the CA in --ca"
    assert not was_reached


async def test_server_certificate_for_another_address_is_rejected(
    authorities: UpstreamFactory, nursery: trio.Nursery
) -> None:
    healthd = GoHealthd(authorities.authority.issue("192.0.2.1", name="elsewhere"), [])
    await nursery.start(healthd.serve)
    sentence, _ = await expect_failure(authorities.upstream(healthd.url))
    assert sentence == "the server's certificate is not valid for 127.0.0.1"


def no_certificate(factory: UpstreamFactory) -> TlsFiles:
    return TlsFiles(ca=factory.authority.ca_file)


def foreign_certificate(factory: UpstreamFactory) -> TlsFiles:
    return factory.untrusted_authority.issue(common_name="fra-1", trusted_ca=factory.authority)


def expired_certificate(factory: UpstreamFactory) -> TlsFiles:
    return factory.authority.issue(common_name="fra-1", expired=True)


@pytest.mark.parametrize("tls", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    ("files", "pattern"),
    [
        (no_certificate, "the peer requires a certificate|the peer accepted none of"),
        (
            foreign_certificate,
            r"the peer rejected our certificate, because it does not trust our CA",
        ),
        (expired_certificate, r"the peer rejected our certificate as expired"),
    ],
)
async def test_rejection_of_client_certificate_is_reported(
    authorities: UpstreamFactory,
    nursery: trio.Nursery,
    tls: ssl.TLSVersion,
    files: Callable[[UpstreamFactory], TlsFiles],
    pattern: str,
) -> None:
    async def handler(stream: trio.SSLStream[trio.SocketStream], index: int) -> None:
        raise AssertionError("the handshake cannot succeed")

    url = await serve(nursery, authorities.server_files, handler, tls)
    sentence, was_reached = await expect_failure(authorities.upstream(url, files(authorities)))
    # The alert may be lost to a reset; then only the hang-up is seen.
    assert re.fullmatch(f"{pattern}|.* (closed|disconnected) .* rejected our certificate", sentence)
    assert not was_reached


async def test_agent_name_that_does_not_match_certificate_is_reported(
    authorities: UpstreamFactory, healthd: GoHealthd
) -> None:
    files = authorities.authority.issue(common_name="ams-1")
    sentence, was_reached = await expect_failure(authorities.upstream(healthd.url, files))
    assert sentence == (
        "the server rejected agent 'fra-1' (HTTP 403, \"agent name and certificate do not match\")"
    )
    assert was_reached
    await authorities.aclose()


def refuse_once(sock: socket.socket, context: ssl.SSLContext) -> None:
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


@pytest.mark.parametrize("tls", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
@pytest.mark.parametrize(
    ("files", "pattern"),
    [
        (
            no_certificate,
            "the peer (requires a certificate, but we presented none|accepted none of .*)",
        ),
        (
            foreign_certificate,
            r"the peer rejected our certificate, because it does not trust our CA",
        ),
        (expired_certificate, r"the peer rejected our certificate as expired"),
    ],
)
async def test_certificate_rejection_includes_reason_sent_by_server(
    authorities: UpstreamFactory,
    nursery: trio.Nursery,
    tls: ssl.TLSVersion,
    files: Callable[[UpstreamFactory], TlsFiles],
    pattern: str,
) -> None:
    context = server_context(authorities.server_files)
    context.maximum_version = tls
    with socket.create_server(("127.0.0.1", 0)) as sock:
        async with trio.open_nursery() as server_nursery:
            server_nursery.start_soon(trio.to_thread.run_sync, refuse_once, sock, context)
            upstream = authorities.upstream(
                f"https://127.0.0.1:{sock.getsockname()[1]}/", files(authorities)
            )
            sentence, was_reached = await expect_failure(upstream)
            await upstream.aclose()
    assert re.fullmatch(pattern, sentence)
    assert not was_reached
