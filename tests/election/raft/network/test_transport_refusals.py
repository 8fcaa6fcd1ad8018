"""Which peers each end of a stream refuses, with which message; and probes, which keep no
stream.
"""

from __future__ import annotations

from dataclasses import replace

import pytest
import trio
import trio.testing

from dnslb.election.raft.network.handshake import Hello, LocalIdentity, encode_greeting_frame
from dnslb.election.raft.network.transport import GREETING_TIMEOUT_S
from dnslb.errors import CommandRefused
from tests.election.raft.member_harness import configuration
from tests.election.raft.memory_network import SETTLED_S, identity, network

# ----------------------------------------------------------------------------------- refusals


async def test_refusal_reason_is_reported_on_both_ends(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        await net.add("a")
        b = await net.add("b")
        net.drivers["b"].local_identity = replace(identity("b"), incarnation="ff")
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        [sentence] = net.drivers["a"].refusal_messages()
        assert "raft remove-server b; then dnslbctl raft add-voter b" in sentence
        reason = sentence.removeprefix("rejected a connection from b ")
        assert net.drivers["b"].refusal_messages()[0] == f"the connection to a at a failed {reason}"
        assert ("connected", "b") not in net.drivers["a"].events


async def test_dialling_side_also_validates_its_peer(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        await net.add("a")
        net.drivers["a"].local_identity = replace(identity("a"), configuration=configuration("ab"))
        b = await net.add("b")
        other_config = (
            configuration("ab")
            .without("a")
            .with_member(replace(configuration("a").members[0], incarnation="ee"))
        )
        net.drivers["b"].local_identity = replace(identity("b"), configuration=other_config)
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        assert "remove-server a" in net.drivers["b"].refusal_messages()[0]
        assert b.peers == frozenset()


@pytest.mark.parametrize("is_authenticated", [True, False])
async def test_only_an_authenticated_peer_is_informed_of_its_removal(
    autojump_clock: trio.testing.MockClock, is_authenticated: bool
) -> None:
    async with network() as net:
        await net.add("a", verify_peer=lambda _, __: None if is_authenticated else "no certificate")
        leader = replace(identity("a"), configuration=configuration("ac"), is_leader=True)
        net.drivers["a"].local_identity = leader
        b = await net.add("b")
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        failure = net.drivers["b"].rejections[0]
        assert (failure.responded, failure.is_removed) == (True, is_authenticated)


async def test_wrong_member_id_at_an_address_is_reported(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        await net.add("a")
        b = await net.add("b")
        b.set_peers({"c": "a"})
        await trio.sleep(1)
        assert net.drivers["b"].refusal_messages()[0] == (
            "the connection to c at a failed because b expected member c, but reached member "
            "a; check the id and address given for c."
        )


async def test_peer_certificate_must_match_the_member_id(
    autojump_clock: trio.testing.MockClock,
) -> None:
    def accept_only_c(_: trio.abc.Stream, member_id: str) -> str | None:
        return None if member_id == "c" else f"the certificate is for 'c', not for {member_id!r}"

    async with network() as net:
        await net.add("a", verify_peer=accept_only_c)
        b = await net.add("b")
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        [sentence] = net.drivers["a"].refusal_messages()
        assert "the certificate is for 'c', not for 'b'; issue a certificate" in sentence
        assert "dnslb pki issue b " in sentence
    async with network() as net:
        await net.add("a")
        b = await net.add("b", verify_peer=accept_only_c)
        b.set_peers({"a": "a"})
        await trio.sleep(SETTLED_S)
        assert "the identity of a at a cannot be verified" in net.drivers["b"].refusal_messages()[0]


async def test_peer_that_responds_with_another_id_is_disconnected(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        b = await net.add("b")

        async def dial(_: str) -> trio.abc.Stream:
            local_end, remote_end = trio.testing.memory_stream_pair()
            await remote_end.send_all(encode_greeting_frame(Hello("z", "b", "c1", "ab", 1)))
            return local_end

        b._dial = dial
        b.set_peers({"a": "somewhere"})
        await trio.sleep(SETTLED_S)
        assert net.drivers["b"].refusal_messages() == ["the member at somewhere is z, not a."]
        assert b.peers == frozenset()


async def test_dial_to_an_unresponsive_address_times_out(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        b = await net.add("b")
        streams = []

        async def dial(_: str) -> trio.abc.Stream:
            await trio.lowlevel.checkpoint()
            local_end, remote_end = trio.testing.memory_stream_pair()
            streams.append(remote_end)
            return local_end

        b._dial = dial
        b.set_peers({"a": "a"})
        await trio.sleep(GREETING_TIMEOUT_S + 0.01)
        assert net.drivers["b"].refusal_messages() == ["a at a is not responding."]


# -------------------------------------------------------------------------------------- probes


async def test_probe_returns_the_peer_identity_and_leaves_no_stream_open(
    autojump_clock: trio.testing.MockClock,
) -> None:
    async with network() as net:
        await net.add("a")
        b = await net.add("b")
        net.drivers["a"].local_identity = LocalIdentity("a", "77", "", 3, configuration("bc"))
        hello = await b.probe("a", "a")
        assert (hello.id, hello.incarnation, hello.cluster_id) == ("a", "77", "")
        assert hello.command_version == 3
        assert net.drivers["a"].events == net.drivers["b"].events == []


@pytest.mark.parametrize(
    ("peer", "address", "sentence"),
    [("c", "a", "expected member c, but reached member a"), ("a", "nowhere", "cannot be reached")],
)
async def test_failed_probe_reports_the_reason(
    peer: str, address: str, sentence: str, autojump_clock: trio.testing.MockClock
) -> None:
    async with network() as net:
        await net.add("a")
        b = await net.add("b")
        with pytest.raises(CommandRefused, match=sentence):
            await b.probe(peer, address)
