"""``dnslbctl reload --all`` with three real members and a real name server."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path

import pytest

from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.deployment import RaftDeployment
from tests.system.raft.harness import Cluster
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

SHOP = f"shop.{ZONE}"
MEMBERS = ("m1", "m2", "m3")


class Site:
    """A cluster whose members each include the files in a directory of their own."""

    def __init__(self, directory: Path, dns_setup: BindSetup, make: Callable[..., Cluster]) -> None:
        self._directory = directory
        self.dns_setup = dns_setup
        self.messages = directory / "messages"
        self.messages.touch()
        for member in MEMBERS:
            (directory / member).mkdir()
        command = f'"tee -a {self.messages}"'
        self.copy("notify.toml", f"[notify]\ncommand = {command}\nfailovers = true\n")
        include = f'include = ["{directory}/{{member}}/*.toml"]\n'
        self.cluster = make(provider_toml=include + dns_setup.toml, endpoints=3)
        self.deployment = RaftDeployment(self.cluster, dns_setup)
        self.leader = self.cluster.leader()
        self.follower, self.other = (member for member in MEMBERS if member != self.leader)

    def copy(self, name: str, text: str, members: tuple[str, ...] = MEMBERS) -> None:
        for member in members:
            (self._directory / member / name).write_text(text)

    def shop_toml(self, settings: str = "") -> str:
        url = f"http://127.0.0.1:{self.cluster.endpoints[0].port}/shop"
        endpoint = f'{{ monitor = "{url}", address = "192.0.2.1" }}'
        return f'[lb."{SHOP}"]\nendpoints = [{endpoint}]\n{settings}\n'

    def reload_all(self, *flags: str, exit_code: int = 0) -> list[str]:
        result = self.cluster.ctl(self.follower, "reload", "--all", *flags)
        assert result.returncode == exit_code, result.stdout + result.stderr
        return [line.strip() for line in (result.stdout + result.stderr).splitlines()]

    def own_digests(self, members: tuple[str, ...] = MEMBERS) -> set[str]:
        views = {member: self.cluster.ctl_json(member, "members") for member in members}
        return {m["config_digest"] for own, view in views.items() for m in view if m["id"] == own}

    def warnings(self) -> set[str]:
        alerts = (a for member in MEMBERS for a in self.cluster.status(member)["attention"])
        return {alert["kind"] for alert in alerts if alert["severity"] != "info"}

    def reload_events(self) -> list[str]:
        events = (e for member in MEMBERS for e in self.cluster.client(member).lines("/events"))
        return [event["kind"] for event in events if event["kind"].startswith("config-re")]


@pytest.fixture
def site(start_named: StartNamed, tmp_path: Path, make_cluster: Callable[..., Cluster]) -> Site:
    return Site(tmp_path, BindSetup(tmp_path, start_named), make_cluster)


def test_website_is_added_without_a_notification_and_failover_continues(site: Site) -> None:
    cluster = site.cluster
    site.copy("shop.toml", site.shop_toml())
    old_digests = site.own_digests()
    headline, *_ = site.reload_all("--check")
    assert (site.own_digests(), site.reload_events()) == (old_digests, [])

    lines = site.reload_all()
    (digest,) = site.own_digests()
    assert headline == f"3 members have configuration {digest[:8]}: adds {SHOP}"
    assert lines[:2] == [
        headline,
        f"reloaded {site.follower}, {site.leader} (leader), {site.other}",
    ]
    cluster.wait(lambda: site.dns_setup.values(SHOP) == {"192.0.2.1"})
    cluster.wait(lambda: not site.warnings())
    assert site.messages.read_text() == ""

    # The server fails between two reloads, which follow each other until it has left DNS.
    has_failed_over = threading.Event()

    def keep_reloading() -> None:
        for ttl in count(30):
            site.copy("shop.toml", site.shop_toml(f"ttl = {ttl}"))
            site.reload_all()
            if ttl == 30:
                cluster.endpoints[2].down()
            elif has_failed_over.is_set():
                return

    with ThreadPoolExecutor() as executor:
        reloads = executor.submit(keep_reloading)
        try:
            site.deployment.wait_for_addresses("192.0.2.1", "192.0.2.2")
        finally:
            has_failed_over.set()
            reloads.result()
    # The receiver works, and nothing was queued for it before the failover.
    cluster.wait(lambda: "192.0.2.3" in site.messages.read_text())
    assert SHOP not in site.messages.read_text()


def test_console_on_a_follower_reloads_all_members(site: Site) -> None:
    site.copy("shop.toml", site.shop_toml())

    async def scenario(driver: ConsoleDriver) -> None:
        await driver.press("colon")
        await driver.write("Reload")
        await driver.wait_text("dnslbctl reload --all")
        await driver.press("enter")
        await driver.wait_text("each member rereads its own files")
        await submit(driver)
        await driver.wait_text(f"adds {SHOP}")

    run_console(site.cluster[site.follower].socket, scenario)
    assert site.reload_events() == ["config-reloaded"] * 3


def test_objection_of_one_member_changes_nothing_anywhere(site: Site) -> None:
    cluster = site.cluster
    old_digests = site.own_digests()
    site.copy("shop.toml", site.shop_toml())

    site.copy("shop.toml", site.shop_toml("tll = 5"), (site.other,))
    headline, error = site.reload_all("--yes", exit_code=1)
    assert headline.endswith("reload refused; no member has reloaded:")
    assert error.startswith(f"{site.other}: ")
    assert f"{site.other}/shop.toml:3: " in error

    site.copy("shop.toml", "", (site.other,))
    difference = site.reload_all("--yes", exit_code=1)[1]
    assert difference.startswith(f"the files of {site.other} differ from those of ")
    assert difference.endswith(f": only {site.leader} has {SHOP}")

    site.copy("shop.toml", site.shop_toml())
    leader_text = cluster.configure(cluster[site.leader]).read_text()
    cluster.configure(cluster[site.other]).write_text(leader_text)
    identity = f"instance-identifier from {site.other} to {site.leader}"
    assert identity in site.reload_all("--yes", exit_code=1)[1]

    assert (site.own_digests(), site.reload_events()) == (old_digests, [])
    assert "config-refused" not in site.warnings()

    assert cluster.stop(site.other) == 0
    running = (site.leader, site.follower)
    assert site.reload_all(exit_code=1)[-1] == "to reload the other members anyway, add --yes"
    assert site.own_digests(running) == old_digests
    site.copy("notify.toml", '[notify]\ncommand = "true"\n', (site.follower,))
    lines = site.reload_all("--yes")
    assert lines[1] == f"reloaded {site.follower}, {site.leader} (leader)"
    assert f"warning: [notify] differs between {' and '.join(sorted(running))}" in lines
    cluster.wait(lambda: site.dns_setup.values(SHOP) == {"192.0.2.1"})
    plain_reply = cluster.ctl(site.leader, "reload").stdout
    assert f"the configuration still differs on {site.other};" in plain_reply
