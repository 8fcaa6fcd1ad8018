"""A Raft cluster of real processes, with the double of Cloudflare's API."""

import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.doubles.hosted.api import API_TOKEN, ZONE
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

WWW, IP_A, IP_B = f"www.{ZONE}", "192.0.2.1", "192.0.2.2"
PRESERVED_FIELDS = ("ttl", "proxied", "comment", "tags", "settings")


@pytest.mark.long
def test_new_leader_restores_deleted_records_with_their_proxy_and_attributes(
    tmp_path: Path, make_cluster: Callable[..., Cluster]
) -> None:
    api = Cloudflare()
    api.add(WWW, IP_A, proxied=True, comment="first", settings={"ipv4_only": True})
    api.add(WWW, IP_B, proxied=True, comment="second", tags=["site:b"])
    old_fields_by_content = api.fields_at(WWW, *PRESERVED_FIELDS)
    (tmp_path / "token").write_text(API_TOKEN)
    with api.serving():
        provider_toml = (
            f'provider = "cloudflare"\nowner-id = "tests"\ncloudflare-url = "{api.url}"\n'
            f'cloudflare-token = "file:{tmp_path}/token"\n'
        )
        cluster = make_cluster(provider_toml=provider_toml, endpoints=2)
        cluster.bootstrap()
        leader = cluster.leader()
        cluster.wait(lambda: cluster.ctl_json(leader, "why", WWW)["published"] is not None)
        cluster.endpoints[1].down()
        cluster.wait(lambda: "verified through the provider's API" in cluster[leader].log)
        cluster.stop(leader, signal.SIGKILL)
        api.put_rrset(WWW, "A", 0, ())
        cluster.endpoints[1].up()
        cluster.wait(lambda: len(api.fields_at(WWW)) == 2)
        cluster.close()
    assert api.fields_at(WWW, *PRESERVED_FIELDS) == old_fields_by_content
    assert "origin" not in api.served_outcomes(WWW)
    state_files = (path for path in cluster.directory.rglob("*") if path.is_file())
    assert [path for path in state_files if API_TOKEN.encode() in path.read_bytes()] == []
