"""The status information that members request from each other for display."""

from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.config.digests import digest_parts
from dnslb.election.raft.peers.peer_queries import LocalAlertRecorder, PeerPoller
from dnslb.errors import CommandRefused
from tests.config.loading import MINIMAL_ARGV, ConfigLoader
from tests.election.raft.daemons import raft_cluster
from tests.providers.alert_recorder import AlertRecorder

LOCAL_CONFIG_TOML = """
agents = ["a1", "a2"]
[lb."www.example.org"]
endpoints = ["http://192.0.2.1:80", "http://192.0.2.2:80"]
[lb."api.example.org"]
endpoints = ["tcp://192.0.2.1:443"]
"""


async def config_difference(tmp_path: Path, peer_text: str) -> str:
    """Return the differences that ``a`` finds at ``b``, which is configured by ``peer_text``."""
    loader = ConfigLoader(tmp_path)
    peer_config, local_config = (
        loader.load(text, MINIMAL_ARGV) for text in (peer_text, LOCAL_CONFIG_TOML)
    )
    alerts, poller_b = LocalAlertRecorder(AlertRecorder()), PeerPoller("b", refuse_query)
    poller_b.get_item_digests = lambda: digest_parts(peer_config)
    poller_a = PeerPoller("a", lambda peer, path: poller_b.handle_query(path, alerts))
    poller_a.get_item_digests = lambda: digest_parts(local_config)
    await poller_a.poll({"b": peer_config.digest}, local_config.digest)
    assert poller_a.describe_difference("b", "another", local_config.digest) == ""
    return poller_a.describe_difference("b", peer_config.digest, local_config.digest)


async def refuse_query(peer: str, path: str) -> bytes:
    await trio.lowlevel.checkpoint()
    raise CommandRefused("unknown load balancer of that name")


@pytest.mark.parametrize(
    ("old_text", "new_text", "expected_text"),
    [
        (', "http://192.0.2.2:80"', "", "only a has 192.0.2.2 in www.example.org"),
        ('"tcp://192.0.2.1:443"', '"tcp://192.0.2.1:444"', "192.0.2.1 in api.example.org differ"),
        ('[lb."api', 'ttl = 30\n[lb."api', "the settings of www.example.org differ"),
        ('"a2"]', '"a2", "a3"]', "only b has a3 in agents"),
        ("agents =", 'anchors = ["tcp://192.0.2.9:53"]\nagents =', "only b has tcp://192.0.2.9:53"),
        ('[lb."api', '[guard]\nwindow = "9s"\n[lb."api', "the settings of [guard] differ"),
        ('"a1", "a2"', '"a2", "a1"', "only the order"),
        ('[lb."api.example.org"]', '[lb."new.example.org"]', "only b has new.example.org"),
    ],
)
async def test_two_members_find_out_in_what_their_configurations_differ(
    tmp_path: Path, old_text: str, new_text: str, expected_text: str
) -> None:
    peer_text = LOCAL_CONFIG_TOML.replace(old_text, new_text)
    assert peer_text != LOCAL_CONFIG_TOML
    assert expected_text in await config_difference(tmp_path, peer_text)


async def test_many_differences_are_counted(tmp_path: Path) -> None:
    lb_tables = "".join(
        f'[lb."n{i}.example.org"]\nendpoints = ["tcp://192.0.2.1:1"]\n' for i in range(9)
    )
    assert (await config_difference(tmp_path, LOCAL_CONFIG_TOML + lb_tables)).endswith(
        "; there are 6 more differences"
    )


async def test_refused_or_malformed_peer_response_raises_no_alert() -> None:
    async def respond_with_html(peer: str, path: str) -> bytes:
        await trio.lowlevel.checkpoint()
        return b"<html>"

    for query_peer in (refuse_query, respond_with_html):
        poller_a = PeerPoller("a", query_peer)
        await poller_a.poll({"b": "other"}, "ours")
        assert (poller_a.alerts_by_peer, poller_a.describe_difference("b", "other", "ours")) == (
            {},
            "",
        )


@pytest.mark.slow
async def test_certificate_alert_of_one_member_is_shown_by_all_members(
    autojump_clock: trio.testing.MockClock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_b, daemon_c = cluster.daemons_by_name["b"], cluster.daemons_by_name["c"]
        daemon_b.member.own_alerts.put(
            "warning", "certificate-ends", "b", "valid until noon", "renew it"
        )
        await trio.sleep(8)
        for daemon in (daemon_a, daemon_c):
            assert daemon.alerts_by_key["certificate-ends", "b"] == "b: valid until noon"
        assert daemon_b.alerts_by_key["certificate-ends", "b"] == "valid until noon"
        daemon_b.member.own_alerts.clear("certificate-ends", "b")
        await trio.sleep(8)
        for daemon in (daemon_a, daemon_b, daemon_c):
            assert ("certificate-ends", "b") not in daemon.alerts_by_key
