"""Ordinary days on the reference installation, judged only from outside.

`observer.py` checks the promise to clients all the time, and `views.py` compares all views after
each step. Each day has its own installation, so that one day's failures are not the next day's
flapping.
"""

from __future__ import annotations

import os
import signal
import time
from contextlib import suppress

import pytest

from tests.system.reference.installation import reference_installation
from tests.system.reference.observer import VERIFY_TIMEOUT_S, WARNING_DEADLINE_S, observing
from tests.system.reference.views import running_views


def is_published(site, address):
    return any(address in values for values in site.dns.addresses_by_name().values())


def has_usual_records(site):
    records = site.dns.addresses_by_name()
    return all(records[name] == set(site.usual_addresses(name)) for name in site.names)


def assert_recovery(site, observer, views):
    observer.wait_until_clients_work()
    site.wait(lambda: has_usual_records(site))
    views.assert_agreement()
    site.wait_until_healthy()


def restart(site, role, signum=signal.SIGTERM):
    """Restart a member with this role, or the single instance."""
    member = max(site.members, key=lambda member: site.status(member)["role"] == role)
    site.stop_member(member, signum)
    site.start_member(member)
    site.wait(lambda: site.status(member))


def crash_and_restart_of_dnslb(site, observer, views):
    for server in site.servers[:2]:
        server.stop()
        observer.wait_until_clients_work()
        views.assert_agreement(server)
        server.start()
        assert_recovery(site, observer, views)
        if server is site.servers[0]:
            restart(site, "leader", signal.SIGKILL)
    assert observer.failures
    assert site.pager.messages == []


def rolling_deploy(site, observer, views):
    for server in site.servers:
        site.ctl("drain", server.ipv6, "--reason", "deployment", "--wait")
        site.ctl("drain", server.ipv4, "--reason", "deployment", "--wait")
        server.stop()
        time.sleep(3)
        server.start()
        for address in server.addresses:
            site.ctl("clear", address, "--wait", "--timeout", "60")
        views.assert_agreement()
    assert_recovery(site, observer, views)
    assert observer.failures == []
    assert site.pager.messages == []


def bad_deploy(site, observer, views):
    for server in site.servers:
        server.fail_requests(100)
        time.sleep(15)
    observer.wait_until_judged()
    views.assert_agreement(*site.servers, severity="critical")
    if len(site.members) > 1:
        restart(site, "follower")
        views.assert_agreement(*site.servers, severity="critical")
    observer.begin_repair()
    for server in site.servers:
        server.fail_requests(0)
    assert_recovery(site, observer, views)
    assert len({message["id"] for message in site.pager.messages}) == 1


def primary_is_drained_by_its_ipv4_address(site, observer, views):
    primary = site.servers[0]
    site.ctl("drain", primary.ipv4, "--reason", "deployment", "--wait")
    observer.wait_until_clients_work()
    views.assert_agreement()
    site.ctl("clear", primary.ipv4)
    assert_recovery(site, observer, views)
    assert observer.failures == []
    assert site.pager.messages == []


def servers_lose_ipv4(site, observer, views):
    primary, standby, _ = site.servers
    primary.restart_nginx(has_ipv4=False)
    observer.wait_until_clients_work()
    views.assert_agreement(primary.ipv4)
    assert site.pager.messages == []
    standby.restart_nginx(has_ipv4=False)
    observer.wait_until_judged()
    views.assert_agreement(primary.ipv4, standby.ipv4, severity="critical", kind="family-down")


def every_ipv4_address_of_a_name_is_drained(site, observer, views):
    observer.accept_warning()
    for server in site.servers[:2]:
        site.ctl("drain", server.ipv4, "--reason", "renumbering")
    observer.wait_until_judged()
    views.assert_agreement(severity="warning", kind="family-down")
    assert {failure.client for failure in observer.failures} == {"IPv4-only"}


def crash_during_a_pause(site, observer, views):
    observer.accept_warning()
    site.ctl("pause", "--for", "12h", "--reason", "maintenance")
    site.servers[2].stop()
    observer.wait_until_judged()
    views.assert_agreement(site.servers[2], severity="warning", kind="paused")
    observer.begin_repair()
    site.ctl("resume")
    observer.wait_until_clients_work()
    assert site.pager.messages == []


def crash_after_the_zone_has_moved(site, observer, views):
    observer.accept_warning(VERIFY_TIMEOUT_S + site.ttl_s + WARNING_DEADLINE_S)
    site.dns.delegate_to_copy()
    site.servers[2].stop()
    observer.wait_until_judged()
    views.assert_agreement(site.servers[2], severity="warning", kind="delegated-elsewhere")


def server_keeps_crashing(site, observer, views):
    server = site.servers[2]
    for _ in range(4):
        server.stop()
        site.wait(lambda: not is_published(site, server.ipv4))
        time.sleep(5)
        server.start()
        site.wait(lambda: has_usual_records(site))
        observer.wait_until_clients_work()
    views.assert_agreement(severity="warning", kind="unstable")
    if len(site.members) > 1:
        restart(site, "follower")
        views.assert_agreement(severity="warning", kind="unstable")
    assert site.pager.messages == []


DAYS = (
    crash_and_restart_of_dnslb,
    rolling_deploy,
    bad_deploy,
    primary_is_drained_by_its_ipv4_address,
    servers_lose_ipv4,
    every_ipv4_address_of_a_name_is_drained,
    crash_during_a_pause,
    crash_after_the_zone_has_moved,
    server_keeps_crashing,
)


@pytest.fixture(autouse=True)
def _high_priority():
    """Run ahead of other tests, because dnslb rightly warns when it is short of CPU."""
    niceness = os.getpriority(os.PRIO_PROCESS, 0)
    with suppress(PermissionError):  # The test then needs an idle machine.
        os.setpriority(os.PRIO_PROCESS, 0, -10)
    yield
    os.setpriority(os.PRIO_PROCESS, 0, niceness)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("member_count", [1, 3])
@pytest.mark.parametrize("day", DAYS)
def test_failing_clients_are_reported_and_all_views_agree(tmp_path, day, member_count):
    with reference_installation(tmp_path, member_count=member_count, ttl_s=5) as site:
        site.config["json-logging"] = True
        site.start()
        site.wait_until_healthy()
        with running_views(site) as views, observing(site) as observer:
            day(site, observer, views)
