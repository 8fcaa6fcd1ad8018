"""The Raft listener and the transport together carry members' streams over real TLS."""

from __future__ import annotations

import contextlib
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from dnslb.cli.certificates.ca import create_ca
from dnslb.config.config import TlsPaths
from dnslb.control.metrics.families import Counters
from dnslb.daemon.listeners.raft import RaftListener
from dnslb.election.raft.consensus.messages import RequestVote, StaleTermMessage
from dnslb.election.raft.network import transport
from dnslb.election.raft.network.handshake import MAGIC, Hello, encode_greeting_frame
from dnslb.election.raft.network.transport import GREETINGS_PER_HOST_MAX, Transport, dial_tcp
from dnslb.errors import CommandRefused
from dnslb.net.clock import wall_s
from tests.daemon.raft_listener_harness import (
    GET,
    RaftListenerHarness,
    config,
    dial,
    paths,
    send_request,
)
from tests.election.raft.memory_network import Driver, identity
from tests.patience import WAIT_TIMEOUT_S


class Member(RaftListenerHarness):
    """A listener with a transport behind it. ``claimed_name`` is the identity that it claims."""

    def __init__(self, name: str, tls: TlsPaths | None, claimed_name: str = "") -> None:
        super().__init__(config(tls))
        self.listener = RaftListener(config(tls), name, Path("/run/dnslb/x.sock"), Counters())
        self.driver = Driver(identity(claimed_name or name))
        self.transport = Transport(
            self.driver,
            dial=self.listener.tls.with_tls(dial_tcp),
            verify_peer=self.listener.tls.verify_peer,
            rng=random.Random(7),
        )

    async def wait_for_event(self, event: object) -> None:
        with trio.fail_after(WAIT_TIMEOUT_S):
            while event not in self.driver.events:  # noqa: ASYNC110  # the double has no event
                await trio.sleep(0.002)


@asynccontextmanager
async def running_members(*members: Member) -> AsyncIterator[None]:
    async with trio.open_nursery() as nursery:
        for member in members:
            await member.listener.open()
            await nursery.start(member.transport.run)
            await nursery.start(member.listener.serve, member.handlers, member.transport.accept)
        yield
        for member in members:
            member.listener.stop_serving()
        nursery.cancel_scope.cancel()
    for member in members:
        await member.listener.aclose()


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("pki")
    create_ca(directory, 30, wall_s())
    return directory


@pytest.mark.parametrize("secured", [True, False])
async def test_raft_traffic_and_control_api_share_one_port(pki: Path, secured: bool) -> None:
    one = Member("fra-1", paths(pki, "fra-1") if secured else None)
    two = Member("fra-2", paths(pki, "fra-2") if secured else None)
    async with running_members(one, two):
        two.transport.set_peers({"fra-1": one.address})
        await one.wait_for_event(("connected", "fra-2"))
        await two.wait_for_event(("connected", "fra-1"))
        one.transport.send("fra-2", StaleTermMessage(3))
        two.transport.send("fra-1", RequestVote(4, 5, 6))
        await one.wait_for_event(("fra-2", RequestVote(4, 5, 6)))
        await two.wait_for_event(("fra-1", StaleTermMessage(3)))
        stream = await (
            dial(one.address, paths(pki, "viewer", "viewer")) if secured else dial_tcp(one.address)
        )
        assert b" 200 " in await send_request(stream, GET)


async def test_member_cannot_impersonate_another(pki: Path) -> None:
    one = Member("fra-1", paths(pki, "fra-1"))
    impostor = Member("fra-2", paths(pki, "fra-2"), claimed_name="fra-3")
    async with running_members(one, impostor):
        with pytest.raises(CommandRefused, match="is for member 'fra-2', not for 'fra-3'"):
            await impostor.transport.probe("fra-1", one.address)
        # Nor is a peer trusted that responds at another member's address.
        with pytest.raises(
            CommandRefused, match=r"identity of fra-3 .* cannot be verified.*'fra-2'"
        ):
            await one.transport.probe("fra-3", impostor.address)
    [message] = one.driver.refusal_messages()
    assert "the certificate is for member 'fra-2', not for 'fra-3'" in message


async def test_flood_with_another_certificate_does_not_evict_member(
    pki: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Behind a NAT all share one address, but a slow handshake is evicted only by its own kind."""
    # The flood's handshakes may take a slow machine longer than a greeting may take.
    monkeypatch.setattr(transport, "GREETING_TIMEOUT_S", WAIT_TIMEOUT_S)
    one = Member("fra-1", paths(pki, "fra-1"))
    greeting = MAGIC + encode_greeting_frame(Hello("fra-2", "fra-1", "c1", "ab", 1))
    async with running_members(one):
        slow = await dial(one.address, paths(pki, "fra-2"))
        await slow.send_all(greeting[:-1])
        flood = []
        for _ in range(3 * GREETINGS_PER_HOST_MAX):
            flood.append(await dial(one.address, paths(pki, "agent", "agent")))
            await flood[-1].send_all(MAGIC)
        with trio.fail_after(WAIT_TIMEOUT_S), contextlib.suppress(trio.BrokenResourceError):
            assert await flood[0].receive_some() == b""
        await slow.send_all(greeting[-1:])
        await one.wait_for_event(("connected", "fra-2"))
        for stream in (slow, *flood):
            await trio.aclose_forcefully(stream)


async def test_dialing_member_gets_reason_for_tls_rejection(pki: Path, tmp_path: Path) -> None:
    create_ca(tmp_path, 30, wall_s())
    one = Member("fra-1", paths(pki, "fra-1"))
    foreign = paths(tmp_path, "fra-2")
    two = Member("fra-2", foreign)
    async with running_members(one, two):
        with pytest.raises(CommandRefused, match="the peer's certificate comes"):
            await two.transport.probe("fra-1", one.address)
        # Trusting both sides' CA, it gets as far as being refused itself.
        assert foreign.ca is not None
        foreign.ca.write_bytes((pki / "ca.crt").read_bytes() + foreign.ca.read_bytes())
        with pytest.raises(CommandRefused, match="does not trust our CA"):
            await two.transport.probe("fra-1", one.address)
