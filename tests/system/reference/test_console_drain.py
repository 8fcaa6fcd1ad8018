"""Clients behind a resolver do not notice a server that stops as soon as the console allows it."""

import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.dnslbctl.console.actions import submit
from tests.dnslbctl.console.driver import ConsoleDriver, run_console
from tests.system.reference.clients import Clients, Failure
from tests.system.reference.installation import reference_installation

pytestmark = pytest.mark.long

SAFE_TO_STOP = re.compile("safe to stop(?! in)")
REQUEST_PAUSE_S = 0.2


@contextmanager
def continuous_requests(clients: Clients) -> Iterator[list[Failure]]:
    """Keep the resolver's cache filled, and collect the failed requests."""
    failures: list[Failure] = []
    stop = threading.Event()

    def request_until_stopped() -> None:
        while not stop.wait(REQUEST_PAUSE_S):
            failures.extend(clients.request_all_names())

    with ThreadPoolExecutor(1) as executor:
        requests = executor.submit(request_until_stopped)
        try:
            yield failures
        finally:
            stop.set()
        requests.result()


async def drain(driver: ConsoleDriver, address: str) -> None:
    await driver.press("2", "slash")
    await driver.write(address)
    await driver.press("enter", "g", "d")
    await driver.write("reboot")
    await submit(driver)


@pytest.mark.parametrize("member_count", [1, 3])
def test_no_request_fails_if_a_server_stops_when_the_console_allows_it(
    tmp_path: Path, member_count: int
) -> None:
    with reference_installation(tmp_path, member_count=member_count) as site:
        site.start()
        site.wait_until_healthy()
        server = site.servers[0]
        clients = Clients(site)
        # In a cluster, use a follower, which has to ask the leader.
        member = min(site.members, key=lambda member: site.status(member)["role"] == "leader")

        async def scenario(driver: ConsoleDriver) -> None:
            await drain(driver, server.ipv6)
            await driver.wait_wrapped(f"clients no longer get {server.ipv6}; drain the server's")
            assert "safe to stop" not in driver.text + site.ctl("servers", member=member)
            await driver.press("escape", "escape")
            await drain(driver, server.ipv4)
            await driver.wait_until(lambda: SAFE_TO_STOP.search(driver.text) is not None)
            server.stop()
            assert clients.request_all_names() == []

        with continuous_requests(clients) as failures:
            run_console(member.socket, scenario)
        assert failures == []
        assert len(SAFE_TO_STOP.findall(site.ctl("servers", member=member))) == 2
