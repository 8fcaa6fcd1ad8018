"""Queries a name server as resolvers do, and checks each response while members and endpoints fail.

The checks do not depend on timing. Every response contains a healthy endpoint; an endpoint that has
been published since it became healthy stays published; the marker never decreases; and each term
has one writer. The second check assumes that no vote from before an endpoint's previous change is
still on its way, so a test that delays votes must wait for them between changes.
"""

import socket
import threading
import time
from dataclasses import dataclass, field

import dns.message
import dns.rdatatype

from dnslb.model.election.lease import FencingToken
from dnslb.model.names import marker_name
from dnslb.providers.common import marker
from tests.system.harness import Endpoint
from tests.system.servers.named import Named

POLL_INTERVAL_S = 0.03
RESPONSE_TIMEOUT_S = 10.0


@dataclass
class EndpointState:
    """An endpoint's state.

    ``is_confirmed_up`` is whether it was in a response since it became healthy. ``changed_at`` is
    the time of its last failure or recovery.
    """

    endpoint: Endpoint
    address: str
    is_up: bool = True
    is_confirmed_up: bool = False
    published: bool = False
    changed_at: float | None = None


@dataclass
class ObserverStats:
    """The figures of a whole observation for its report, in seconds."""

    response_count: int = 0
    terms: list[int] = field(default_factory=list)
    failover_times_s: list[float] = field(default_factory=list)
    recovery_times_s: list[float] = field(default_factory=list)


class DnsObserver:
    """Queries until `close`, and records violations. Endpoints must be changed through it."""

    def __init__(self, named: Named, name: str, zone: str, endpoints: list[Endpoint]) -> None:
        self.stats = ObserverStats()
        self.states_by_ip = {
            f"192.0.2.{i}": EndpointState(e, f"192.0.2.{i}") for i, e in enumerate(endpoints, 1)
        }
        self._queries = [
            dns.message.make_query(name, "A").to_wire(),
            dns.message.make_query(marker_name(zone), "TXT").to_wire(),
        ]
        with named.netns.inside():
            self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.settimeout(RESPONSE_TIMEOUT_S)
        self._socket.connect(named.address)
        self._lock = threading.Lock()
        self._violations: list[str] = []
        self._stop_event = threading.Event()
        self.token: FencingToken | None = None
        self._thread = threading.Thread(target=self._watch, daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stop_event.set()
        self._thread.join()
        self._socket.close()

    def assert_no_violations(self) -> None:
        assert not self._violations, "\n".join(self._violations)
        assert self._thread.is_alive(), "the observer fell"

    def fail_endpoint(self, address: str) -> None:
        """Make an endpoint refuse connections. Another healthy endpoint must be published."""
        with self._lock:
            state = self.states_by_ip[address]
            assert self.may_fail(address)
            state.endpoint.down()
            state.is_up = state.is_confirmed_up = False
            state.changed_at = time.monotonic()

    def recover_endpoint(self, address: str) -> None:
        """Restore an endpoint. It must be withdrawn first, so that its next failure is a
        new one.
        """
        with self._lock:
            state = self.states_by_ip[address]
            assert not state.published
            state.endpoint.up()
            state.is_up, state.changed_at = True, time.monotonic()

    def may_fail(self, address: str) -> bool:
        other_states = [state for state in self.states_by_ip.values() if state.address != address]
        return self.states_by_ip[address].is_confirmed_up and any(
            state.is_confirmed_up for state in other_states
        )

    @property
    def is_settled(self) -> bool:
        """Return whether exactly the healthy endpoints are published."""
        return all(state.published == state.is_up for state in self.states_by_ip.values())

    def _watch(self) -> None:
        while not self._stop_event.wait(POLL_INTERVAL_S):
            for query in self._queries:
                # Endpoints do not change between a query and the check of its response.
                with self._lock:
                    try:
                        self._check_response(self._query(query))
                    except (OSError, ValueError) as error:
                        self._violations.append(f"no answer to be read: {error!r}")
                        return

    def _query(self, query: bytes) -> dns.message.Message:
        self._socket.send(query)
        return dns.message.from_wire(self._socket.recv(4096))

    def _check_response(self, response: dns.message.Message) -> None:
        self.stats.response_count += 1
        rdatas = [rdata for rrset in response.answer for rdata in rrset]
        if response.question[0].rdtype == dns.rdatatype.A:
            self._check_addresses({rdata.to_text() for rdata in rdatas})
        elif rdatas:
            self._check_marker(marker.parse_marker(rdatas[0].strings[0].decode()))

    def _check_addresses(self, addresses: set[str]) -> None:
        now = time.monotonic()
        if not any(self.states_by_ip[address].is_up for address in addresses):
            self._violations.append(f"only dead endpoints are answered: {sorted(addresses)}")
        for state in self.states_by_ip.values():
            was_published, state.published = state.published, state.address in addresses
            if state.published == was_published:
                continue
            if state.published == state.is_up:
                durations_s = (
                    self.stats.recovery_times_s if state.is_up else self.stats.failover_times_s
                )
                if state.changed_at is not None:
                    durations_s.append(now - state.changed_at)
            elif state.is_confirmed_up:
                self._violations.append(
                    f"{state.address} lives and was withdrawn: {sorted(addresses)}"
                )
            else:
                self._violations.append(
                    f"{state.address} is dead and came back: {sorted(addresses)}"
                )
            state.is_confirmed_up = state.published and state.is_up

    def _check_marker(self, token: FencingToken) -> None:
        old_token, self.token = self.token, token
        if old_token is None or token == old_token:
            return
        if (token.epoch, token.term) <= (
            old_token.epoch,
            old_token.term,
        ) or token.owner_id != old_token.owner_id:
            self._violations.append(f"the marker went from {old_token} to {token}")
        self.stats.terms.append(token.term)
