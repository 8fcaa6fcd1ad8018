"""Ordinary days on the reference installation, judged only from outside.

`observer.py` checks the promise to clients all the time, and `views.py` compares all views after
each step. Each day has its own installation, so that one day's failures are not the next day's
flapping.

With an IPv4-only and a dual-stack client behind the resolver, the days require the following:

- While a client keeps failing beyond the documented deadline and the TTL, no member is HEALTHY, and
  an incident is open at the pager. A warning suffices for a pause, for drains and for a moved zone.
- The one exception is a deleted record: after a drain of a name's last IPv4 address is cleared, the
  resolver keeps returning no address, without an alert. The warning and the reply must say so.
- No request fails if a server stops as soon as dnslb allows it, also with overlapping jobs and
  after a renumbering. Requests in progress may finish.
- A clean failover does not page, and a clean deploy sends no message.
- After each step, every member's ``status``, ``servers`` and log, the dashboard's queries in a real
  Prometheus, and the receiver agree on what is down and what is open.
"""

import os
import re
import signal
import time
from contextlib import suppress
from itertools import permutations

import pytest

from tests.system.reference.clients import NO_ADDRESS, Clients
from tests.system.reference.firewall import banned_ipv4_checks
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
    # This fills the resolver's cache. Otherwise the failover may precede the first request.
    assert Clients(site).request_all_names() == []
    for server in site.servers[:2]:
        server.stop()
        observer.wait_until_clients_work()
        views.assert_agreement(server, severity="warning")
        server.start()
        assert_recovery(site, observer, views)
        if server is site.servers[0]:
            restart(site, "leader", signal.SIGKILL)
    assert observer.failures
    assert site.pager.messages == []


def crash_of_the_primary_of_twelve_names(site, observer, views):
    primary, standby, _ = site.servers
    primary.stop()
    site.wait(lambda: not any(is_published(site, address) for address in primary.addresses))
    records = site.dns.addresses_by_name()
    assert all(records[name] == set(standby.addresses) for name in site.standby_names)
    observer.wait_until_clients_work()
    views.assert_agreement(primary, severity="warning")
    primary.start()
    assert_recovery(site, observer, views)
    assert site.pager.messages == []


def drain(site, server, reason, duration="30m"):
    """Drain as the manual does, at the last member, and return when the server may stop."""
    options = "--reason", reason, "--for", duration, "--wait"
    output = site.ctl("drain", *site.selectors_of(server), *options, member=site.members[-1])
    assert "safe to stop" in output


def clear(site, server, reason):
    options = "--reason", reason, "--wait", "--timeout", "60"
    return site.ctl("clear", *site.selectors_of(server), *options)


def assert_nobody_noticed(site, observer):
    assert observer.failures == []
    assert site.everything.messages == []


def rolling_deploy(site, observer, views):
    for server in site.servers:
        drain(site, server, "deployment")
        server.shut_down()
        time.sleep(3)
        server.start()
        clear(site, server, "deployment")
        views.assert_agreement()
    assert_recovery(site, observer, views)
    assert_nobody_noticed(site, observer)


def overlapping_jobs(site, observer, views):
    reasons = "patching", "deployment"
    # Either job may finish first, while the other has yet to stop the server.
    for server, (finished, running) in zip(site.servers[:2], permutations(reasons), strict=True):
        for reason in reasons:
            drain(site, server, reason)
        assert running in clear(site, server, finished)
        observer.wait_until_clients_work()
        assert not any(is_published(site, address) for address in server.addresses)
        server.shut_down()
        time.sleep(3)
        server.start()
        clear(site, server, running)
        assert_recovery(site, observer, views)
    assert_nobody_noticed(site, observer)


def renumbering(site, observer, views):
    primary, _, third = site.servers
    drain(site, primary, "renumbering")
    primary.shut_down()
    site.renumber(primary)
    clear(site, primary, "renumbering")
    assert_recovery(site, observer, views)

    # This server has both sets of addresses for a while, so it needs no drain.
    site.renumber(third)
    site.wait(lambda: not is_listed_as_in_use(site, third))
    third.shut_down()
    assert_recovery(site, observer, views)
    assert_nobody_noticed(site, observer)


def is_listed_as_in_use(site, server):
    output = site.ctl_on_terminal("servers", member=site.members[-1])
    lines = [line for line in output.splitlines() if "clients no longer get it" not in line]
    return any(address in line.split() for line in lines for address in server.addresses)


def server_stays_down_after_maintenance(site, observer, views):
    server = site.servers[2]
    drain(site, server, "patching", duration="40s")
    server.shut_down()
    site.wait(lambda: "patching" not in site.ctl("overrides"))
    site.wait(lambda: site.everything.messages)
    views.assert_agreement(server)
    server.start()
    assert_recovery(site, observer, views)
    site.wait(lambda: len(site.everything.messages) > 1)
    failure, recovery = (message["text"] for message in site.everything.messages)
    label = server.name if site.has_server_names else server.ipv4
    assert re.search(f"{label}.* down after .* drain", failure)
    assert re.search(f"{label}.* back in {len(site.shared_names)} names", recovery)
    assert observer.failures == []
    assert site.pager.messages == []


def short_outage(site, observer, views):
    for server in site.servers:
        server.fail_requests(100)
    time.sleep(12)
    for server in site.servers:
        server.fail_requests(0)
    assert_recovery(site, observer, views)
    assert observer.failures


def hung_application(site, observer, views):
    primary = site.servers[0]
    primary.hang()
    site.wait(lambda: not any(is_published(site, address) for address in primary.addresses))
    assert any("presumed down" in site.ctl("why", name).lower() for name in site.names)
    observer.wait_until_clients_work()
    views.assert_agreement(primary, severity="warning")
    primary.end_hang()
    assert_recovery(site, observer, views)
    assert observer.failures
    assert site.pager.messages == []


def short_database_restart(site, observer, views):
    for server in site.servers:
        server.fail_requests(100)
    time.sleep(3)
    for server in site.servers:
        server.fail_requests(0)
    time.sleep(20)  # A failure that dnslb still assumed would have paged by now.
    assert_recovery(site, observer, views)
    assert observer.failures
    assert not [failure for failure in observer.failures if failure.cause == NO_ADDRESS]
    assert site.pager.messages == []


def servers_ban_the_ipv4_checks(site, observer, views):
    with banned_ipv4_checks(site):
        addresses = [server.ipv4 for server in site.servers]
        views.assert_agreement(*addresses, severity="critical", kind="family-down")
    assert_recovery(site, observer, views)
    assert observer.failures == []
    assert len({message["id"] for message in site.pager.messages}) == 1
    assert not any("no A record" in message["text"] for message in site.pager.messages)


def bad_deploy(site, observer, views):
    """The second server takes down the names with a standby, and the third all the others."""
    primary, standby, third = site.servers
    for server in (primary, standby):
        server.fail_requests(100)
        time.sleep(15)
    site.wait(lambda: site.pager.messages)
    third.fail_requests(100)
    site.wait(lambda: len(site.pager.open_incidents) == 2)
    observer.wait_until_judged()
    views.assert_agreement(*site.servers, severity="critical")
    if len(site.members) > 1:
        restart(site, "follower")
        views.assert_agreement(*site.servers, severity="critical")
    observer.begin_repair()
    for server in site.servers:
        server.fail_requests(0)
    assert_recovery(site, observer, views)
    first_title, second_title = {m["id"]: m["title"] for m in site.pager.messages}.values()
    assert any(name in first_title for name in site.standby_names)
    assert any(name in second_title for name in site.shared_names)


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
    views.assert_agreement(primary.ipv4, severity="warning")
    assert site.pager.messages == []
    standby.restart_nginx(has_ipv4=False)
    observer.wait_until_judged()
    views.assert_agreement(primary.ipv4, standby.ipv4, severity="critical", kind="family-down")
    observer.begin_repair()
    primary.restart_nginx()
    standby.restart_nginx()
    assert_recovery(site, observer, views)


def every_ipv4_address_of_a_name_is_drained(site, observer, views):
    observer.accept_warning()
    for server in site.servers[:2]:
        site.ctl("drain", server.ipv4, "--reason", "renumbering", "--yes")
    observer.wait_until_judged()
    views.assert_agreement(severity="warning", kind="family-down")
    assert {failure.client for failure in observer.failures} == {"IPv4-only"}
    (warning,) = site.everything.open_incidents
    assert "negative TTL" in warning["text"]

    observer.accept_cached_absence(site.standby_names)
    assert "negative TTL" in site.ctl("clear", *(server.ipv4 for server in site.servers[:2]))
    assert_recovery(site, observer, views)
    clients = Clients(site)
    assert {failure.name for failure in clients.request_all_names()} == set(site.standby_names)
    site.dns.restart_resolver()
    assert clients.request_all_names() == []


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
    crash_of_the_primary_of_twelve_names,
    rolling_deploy,
    overlapping_jobs,
    renumbering,
    server_stays_down_after_maintenance,
    short_outage,
    hung_application,
    short_database_restart,
    servers_ban_the_ipv4_checks,
    bad_deploy,
    primary_is_drained_by_its_ipv4_address,
    servers_lose_ipv4,
    every_ipv4_address_of_a_name_is_drained,
    crash_during_a_pause,
    crash_after_the_zone_has_moved,
    server_keeps_crashing,
)
MANY_NAMES = {"name_count": 50, "standby_count": 8}
"""For the days that need servers whose pages are checked infrequently."""
SIZE_BY_DAY = {
    hung_application: MANY_NAMES,
    short_database_restart: MANY_NAMES,
    crash_of_the_primary_of_twelve_names: {"name_count": 13, "standby_count": 12},
}
FIRST_START_S_MAX = 300
"""The slow application has to serve the first checks of every name and member."""
SETUPS = {
    "single": {"has_server_names": True},
    "cluster": {"has_server_names": True, "member_count": 3},
    "unnamed": {"has_server_names": False},
}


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
@pytest.mark.parametrize("setup", SETUPS)
@pytest.mark.parametrize("day", DAYS)
def test_failing_clients_are_reported_and_all_views_agree(tmp_path, day, setup):
    options = SETUPS[setup] | SIZE_BY_DAY.get(day, {})
    with reference_installation(tmp_path, ttl_s=5, has_application=True, **options) as site:
        site.config["json-logging"] = True
        site.start()
        site.wait_until_healthy(FIRST_START_S_MAX)
        with running_views(site) as views, observing(site) as observer:
            day(site, observer, views)
