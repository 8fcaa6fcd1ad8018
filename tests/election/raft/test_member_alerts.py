"""An alert about one member stays known to the cluster, whichever member leads."""

import pytest
import trio

from dnslb.api.alert_kinds import Kind
from dnslb.election.raft.peers.peer_queries import POLL_INTERVAL_S
from tests.election.raft.daemons import raft_cluster

pytestmark = pytest.mark.slow


async def test_leader_learns_of_a_followers_client_certificate(autojump_clock, tmp_path):
    async with raft_cluster(tmp_path, "b", "c") as (cluster, leader):
        key = (Kind.CERTIFICATE_EXPIRES, "b (client-crt)")
        cluster.daemons_by_name["b"].member.own_alerts.put("warning", *key, "it expires", "renew")
        await trio.sleep(POLL_INTERVAL_S + 2.5)
        assert leader.alerts_by_key == {key: "b: it expires"}


async def test_mismatch_has_not_ended_when_the_differing_member_leads(autojump_clock, tmp_path):
    async with raft_cluster(tmp_path, "b", "c") as (cluster, leader):
        status = leader.member.status
        common_digest = cluster.daemons_by_name["b"].member.status.members.digest
        for digest in ("edited", common_digest):
            leader.member.announce_config_digest(digest, dict)
            await trio.sleep(2.5)
            reason = status.unchecked_alert_reason(Kind.CONFIG_DIFFERS, "a")
            assert bool(reason) == (digest == "edited")
