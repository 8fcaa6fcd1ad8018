"""What clients and the operator see of an upgrade: the responses of BIND, and the notifications."""

import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import dns.message
import dns.query

from tests.deploy.monitoring.servers import WebhookReceiver
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system.servers.named import Named
from tests.system.upgrades.steps import ips_from_octets

SAMPLE_INTERVAL_S = 0.03


class DnsHistory:
    """Queries a name until `close`, and requires that it changes only as the test expects."""

    def __init__(self, named: Named, name: str) -> None:
        self._address = named.address
        self._query = dns.message.make_query(name, "A")
        self._seen: list[set[str]] = [set()]
        self._expected: list[set[str]] = [set()]
        self._stop_event = threading.Event()
        self._executor = ThreadPoolExecutor(1)
        self._sampler = self._executor.submit(self._sample)

    def _sample(self) -> None:
        host, port = self._address
        while not self._stop_event.wait(SAMPLE_INTERVAL_S):
            response = dns.query.udp(self._query, host, WAIT_TIMEOUT_S, port)
            addresses = {rdata.to_text() for rrset in response.answer for rdata in rrset}
            if addresses != self._seen[-1]:
                self._seen.append(addresses)

    def begin_with(self, *last_octets: int) -> None:
        """Wait for the first complete response; a first start may add the addresses in turn."""
        addresses = ips_from_octets(*last_octets)
        for has_time_left in poll_attempts():
            if self._seen[-1] == addresses:
                self._expected = list(self._seen)
                return
            assert has_time_left, self._seen

    def expect_change(self, *last_octets: int) -> None:
        """Wait for the next change, which must result in these addresses."""
        self._expected.append(ips_from_octets(*last_octets))
        for has_time_left in poll_attempts():
            if len(self._seen) >= len(self._expected) or self._sampler.done() or not has_time_left:
                break
        assert self._seen == self._expected, (self._seen, self._expected)

    def close(self) -> None:
        """Stop, and fail if a query went unanswered or DNS has changed unexpectedly."""
        self._stop_event.set()
        self._executor.shutdown()
        self._sampler.result()
        assert self._seen == self._expected, (self._seen, self._expected)


class Pager(WebhookReceiver):
    """A webhook that receives an installation's notifications."""

    @property
    def toml(self) -> str:
        return f'[notify]\nwebhook = "{self.url}/pages"\n'

    @property
    def messages(self) -> list[Any]:
        return self.bodies_for_path("/pages")

    def pages(self) -> set[tuple[str, str]]:
        """Return the sender and the title of each page so far."""
        return {
            (message["instance_id"], message["title"])
            for message in self.messages
            if (message["state"], message["severity"]) == ("firing", "critical")
        }
