"""Drains of named servers through leader changes, and through a rollback to 0.9.0."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.system.harness import DaemonHarness
from tests.system.provider_setups import BindSetup
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed
from tests.system.upgrades.releases import Release, extract_release
from tests.system.upgrades.steps import (
    ips_from_octets,
    restart_member,
    run_ctl_with_retries,
    stable_override_fields,
)

pytestmark = pytest.mark.slow

WWW = "www.example.org"
MAIL = "webmail.example.org"


@pytest.fixture
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    """The first release with named servers, which knows neither renames nor last owners."""
    return extract_release("0.9.0", tmp_path_factory.getbasetemp())


def test_rollback_keeps_every_drain(tmp_path: Path, release: Release) -> None:
    with closing(DaemonHarness(tmp_path, endpoints=6)) as daemon:
        ctl = partial(run_ctl_with_retries, daemon.ctl)
        daemon.more = 'port = 0\n[servers.web]\nweb1 = ["192.0.2.1"]\nweb2 = ["192.0.2.2"]'
        daemon.configure()
        daemon.start()
        daemon.wait_octets(*"123456")
        ctl("drain", "web1", "--reason", "rebuild", "--for", "2h")
        ctl("drain", "web2", "--reason", "disk", "--lb", WWW)
        ctl("drain", "192.0.2.3", "--reason", "kernel")
        daemon.more = daemon.more.replace("web1", "app1")
        daemon.configure()
        ctl("reload")
        ctl("drain", "web1", "--reason", "deployment", "--keep-others")
        overrides = stable_override_fields(daemon.json("overrides"))
        assert len(overrides) == 4

        # The drain has the new name, so the old release extends it to the server's new address.
        assert daemon.stop() == 0
        daemon.more = daemon.more.replace('"192.0.2.1"', '"192.0.2.1", "192.0.2.4"')
        daemon.configure()
        daemon.start(release=release)
        daemon.wait_octets(*"56")
        assert stable_override_fields(daemon.json("overrides")) == overrides
        ctl("clear", "app1", "web2", "--wait")
        daemon.wait_octets(*"12456")


@pytest.mark.long
def test_cluster_keeps_last_owners_for_the_next_leader_and_drains_for_an_older_one(
    make_cluster: Callable[..., Cluster], start_named: StartNamed, tmp_path: Path, release: Release
) -> None:
    dns = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns.toml, endpoints=4)
    at_follower = partial(run_ctl_with_retries, partial(cluster.ctl, "m3"))

    def lb_table(name: str, ttl: int, *octets: int) -> str:
        entries = ", ".join(
            f'{{ monitor = "http://{e.netns.address}:{e.port}", address = "192.0.2.{octet}" }}'
            for octet, e in enumerate(cluster.endpoints, 1)
            if octet in octets
        )
        return f'[lb."{name}"]\nttl = {ttl}\nup-after = 0.2\nendpoints = [{entries}]\n'

    def set_file(server_line: str, *mail_octets: int) -> None:
        servers = f'[servers.web]\n{server_line}\nweb2 = ["192.0.2.2"]\n'
        cluster.lb_toml = servers + lb_table(WWW, 1, 1, 2) + lb_table(MAIL, 3000, *mail_octets)

    def make_leader(name: str) -> None:
        at_follower("raft", "leadership_transfer_to_server", name, cluster[name].address)
        cluster.wait(lambda: cluster.status(name)["role"] == "leader")

    set_file('web1 = ["192.0.2.1", "192.0.2.3"]', 3, 4)
    cluster.bootstrap()
    cluster.wait(lambda: dns.values(MAIL) == ips_from_octets(3, 4))
    at_follower("drain", "web2", "--reason", "deployment", "--wait")
    at_follower("clear", "web2", "--wait")
    at_follower("drain", "web1", "--reason", "rebuild", "--lb", WWW)

    set_file('app1 = ["192.0.2.1"]', 4)
    for name, host in cluster.hosts_by_name.items():
        cluster.configure(host)
        run_ctl_with_retries(partial(cluster.ctl, name), "reload")
    cluster.wait(lambda: dns.values(MAIL) == ips_from_octets(4))
    restart_member(cluster, "m2", None)
    make_leader("m2")
    result = cluster.ctl("m3", "drain", "web1", "--reason", "rebuild", "--wait", "--yes")
    assert result.returncode == 1
    assert "resolvers may cache the address" in result.stderr

    restart_member(cluster, "m1", release)
    make_leader("m1")
    at_follower("sync")
    assert dns.values(WWW) == ips_from_octets(2)
    at_follower("clear", "app1", "--wait")
    assert dns.values(WWW) == ips_from_octets(1, 2)
