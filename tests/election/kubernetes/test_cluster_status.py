"""The cluster status of instances that compete for a Lease, and their replies to commands."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.kubernetes.api_codec import ObjectKind
from dnslb.election.kubernetes.cluster_status import KubernetesClusterStatus, instance_id_of
from dnslb.errors import CommandRefused
from dnslb.model.election.cluster import ClusterCommand
from tests.election.kubernetes.elector_harness import Member, wait_holder
from tests.election.kubernetes.memory_api import InMemoryApiServer


def cluster_of(member: Member, *, is_participant: bool = True) -> KubernetesClusterStatus:
    return KubernetesClusterStatus(
        member.place,
        "1.0",
        member.election,
        member.clock,
        lambda: member.lease,
        is_participant=is_participant,
    )


@pytest.mark.slow
async def test_cluster_view_shows_the_lease_holder_and_this_instance(
    autojump_clock: MockClock,
) -> None:
    server = InMemoryApiServer()
    member_a, member_b = Member(server, "a_1"), Member(server, "b")
    cluster_a, cluster_b = cluster_of(member_a), cluster_of(member_b)
    assert (cluster_a.view().role, cluster_a.view().leader, cluster_a.view().term) == (
        "candidate",
        None,
        None,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member_a.run)
        await wait_holder(member_a, timeout_s=16)
        nursery.start_soon(member_b.run)
        await trio.sleep(1)
        assert cluster_a.view().role == "leader"
        assert [(m.id, m.role, m.is_self) for m in cluster_a.view().members] == [
            ("a_1", "leader", True)
        ]
        view = cluster_b.view()
        assert (view.role, view.leader, view.term) == ("follower", ("a_1", ""), 1)
        assert [(m.id, m.role, m.is_self) for m in view.members] == [
            ("b", "follower", True),
            ("a_1", "leader", False),
        ]
        assert view.members[1].reached
        member_a.kill()
        member_b.api_client.is_cut_off = True
        await trio.sleep(16)
        assert cluster_b.view().leader is None, "its Lease has run out"
        assert cluster_b.view().role == "candidate"
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_resigned_or_non_participating_instance_is_shown_as_standby(
    autojump_clock: MockClock,
) -> None:
    server = InMemoryApiServer()
    member = Member(server, "a")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.run)
        await wait_holder(member, timeout_s=16)
        await member.elector.resign("tried")
        view = cluster_of(member).view()
        assert (view.role, view.leader) == ("standby", None)
        nursery.cancel_scope.cancel()
    assert cluster_of(Member(server, "c"), is_participant=False).view().role == "standby"


async def test_lease_holder_is_shown_as_candidate_until_it_claims_the_state(
    autojump_clock: MockClock,
) -> None:
    member = Member(InMemoryApiServer(), "a")
    member.term_store.is_broken = True
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.run)
        await trio.sleep(17)
        assert member.election.is_own_write
        assert (cluster_of(member).view().role, cluster_of(member).view().leader) == (
            "candidate",
            None,
        )
        nursery.cancel_scope.cancel()


async def test_lease_holder_that_is_not_dnslb_is_shown_as_leader(autojump_clock: MockClock) -> None:
    server = InMemoryApiServer()
    server.put(
        ObjectKind.LEASE,
        "dnslb",
        "uid-1",
        {"holderIdentity": "dns-7f9c_0b8c2f3e-6c36", "leaseDurationSeconds": 30},
    )
    member = Member(server, "a")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(member.run)
        await trio.sleep(1)
        assert cluster_of(member).view().leader == ("dns-7f9c", "")
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("name", "explanation"),
    [
        ("add_voter", "there are no members to manage$"),
        ("leadership_transfer", "stop the leader: kubectl delete pod POD -n dns$"),
        ("leadership_transfer_to_server", "stop the leader: kubectl delete pod POD -n dns$"),
    ],
)
async def test_raft_commands_are_refused_with_an_explanation(
    name: str, explanation: str, autojump_clock: MockClock
) -> None:
    cluster = cluster_of(Member(InMemoryApiServer(), "a"))
    with pytest.raises(
        CommandRefused, match=f"command {name} needs --election raft; .* dns/dnslb .*{explanation}"
    ):
        await cluster.execute(ClusterCommand(name, (), "root"))


@pytest.mark.parametrize(
    ("identity", "name"), [("a_b_9f", "a_b"), ("host_uuid-1", "host"), ("plain", "plain"), ("", "")]
)
def test_instance_name_is_extracted_from_the_holder_identity(identity: str, name: str) -> None:
    assert instance_id_of(identity) == name
