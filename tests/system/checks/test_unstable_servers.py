"""Servers that half work are reported, and an ordinary day sends nothing: with BIND and nginx.

Each situation has its own installation. They run side by side, because they mostly wait.
"""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest

from tests.system.checks.readme_installation import ReadmeInstallation

WARNING_S = 360
"""The time within which an error rate of 30% is reported."""
QUIET_S = 75
"""Longer than the hold-down of any alert, and than the wait before a resolution."""


def restart(site, server, down_s):
    server.stop()
    site.wait(lambda: server not in site.published)
    time.sleep(down_s)
    server.start()
    site.wait(lambda: server in site.published)


def only_message(site, severity):
    (message,) = site.messages
    assert (message["state"], message["severity"]) == ("firing", severity), message
    assert "HEALTHY" not in site.ctl("status")
    return message


def assert_one_page(site, text):
    """An outage that lasts 10 s pages before the third one, whose alert then joins that page."""
    message = only_message(site, "critical")
    assert text in message["text"] or message["title"] == f"outage ({site.name})", message
    assert text in site.ctl("why", site.name)


def survivor_is_overloaded(site):
    failed, survivor = site.servers
    failed.stop()
    paged_at = float("inf")
    give_up_at = time.monotonic() + WARNING_S
    while time.monotonic() < min(give_up_at, paged_at + 2 * QUIET_S):
        survivor.error_share = 1 if site.published == [survivor] else 0
        if site.messages:
            paged_at = min(paged_at, time.monotonic())
        time.sleep(1)
    overload = f"Overload is a likely cause, because it went down after {failed.name}"
    assert_one_page(site, overload)


def name_is_briefly_down_three_times(site):
    for _ in range(3):
        assert "completely down" not in site.ctl("why", site.name)
        for server in site.servers:
            server.stop()
        time.sleep(2.5)
        for server in site.servers:
            server.start()
        time.sleep(40)
    site.wait(lambda: site.messages)
    time.sleep(QUIET_S)
    assert_one_page(site, f"{site.name} has been completely down 3 times")
    assert "Overload" not in site.ctl("why", site.name)


def assert_one_warning(site, server, counts):
    text = only_message(site, "warning")["text"]
    assert re.search(counts, text), text
    assert f"dnslbctl drain {server.name}" in text
    assert re.search(counts, site.ctl("why", site.name))


def server_fails_30_percent_of_requests(site):
    """Each member sees 30%. With random errors, it may see far fewer, and then reports later."""
    server = site.servers[1]
    server.error_share = 0.3
    server.failing_turns = (0, 2, 4)
    site.wait(lambda: site.messages, WARNING_S)
    time.sleep(QUIET_S)
    assert_one_warning(site, server, r"\d+ of the last \d+ http checks by agent m\d|voted it down")


def server_keeps_leaving_and_returning(site):
    server = site.servers[1]
    for _ in range(4):
        assert site.messages == []
        restart(site, server, down_s=5)
    site.wait(lambda: site.messages)
    time.sleep(QUIET_S)
    assert_one_warning(site, server, "has voted it down 4 times")


def ordinary_day(site):
    """2% of all requests fail, one server reboots twice, and both get a rolling deploy."""
    ends_at = time.monotonic() + WARNING_S
    for server in site.servers:
        server.error_share = 0.02
    for _ in range(2):
        restart(site, site.servers[0], down_s=30)
        time.sleep(5)  # A whole minute with only one server left would get a warning.
    for server in site.servers:
        restart(site, server, down_s=5)
    time.sleep(max(QUIET_S, ends_at - time.monotonic()))
    assert site.messages == []
    assert "HEALTHY" in site.ctl("status")


def drained_server_keeps_failing(site):
    server = site.servers[1]
    site.ctl("drain", server.address, "--reason", "maintenance")
    site.wait(lambda: server not in site.published)
    server.error_share = 0.3
    for _ in range(6):
        server.stop()
        time.sleep(5)
        server.start()
        time.sleep(WARNING_S / 6 - 5)
    assert site.messages == []


SITUATIONS = (
    survivor_is_overloaded,
    name_is_briefly_down_three_times,
    server_fails_30_percent_of_requests,
    server_keeps_leaving_and_returning,
    ordinary_day,
    drained_server_keeps_failing,
)


def run_situation(situation, site):
    began_at = time.strftime("%FT%TZ", time.gmtime())
    try:
        situation(site)
    finally:
        messages = [(message["at"], message["text"]) for message in site.messages]
        print(f"{situation.__name__} began at {began_at}, and sent {messages}")
        site.close()


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("member_count", [1, 3])
def test_readme_configuration_reports_recurring_failures_and_no_ordinary_ones(
    tmp_path, make_network, start_named, member_count
):
    with ExitStack() as stack, ThreadPoolExecutor(len(SITUATIONS)) as threads:
        runs = []
        for index, situation in enumerate(SITUATIONS):
            network = make_network("dnslb", "web")
            site = ReadmeInstallation(tmp_path / str(index), network, start_named, member_count)
            stack.enter_context(closing(site)).start()
            # Starting all of them at once would starve their elections of CPU time.
            site.wait(lambda site=site: site.published == site.servers)
            site.wait(lambda site=site: "HEALTHY" in site.ctl("status"))
            runs.append(threads.submit(run_situation, situation, site))
        errors = [error for run in runs if (error := run.exception())]
    if errors:
        raise ExceptionGroup("some situations had other results", errors)
