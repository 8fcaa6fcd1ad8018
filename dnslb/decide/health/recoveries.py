"""Tells whether an address has recovered since a failure that another process has stored."""

from collections.abc import Container, Mapping
from typing import NamedTuple

from dnslb.model.current_time import Now
from dnslb.model.state.stored_failures import StoredFailure
from dnslb.model.votes.health import UP


class _UpMajority(NamedTuple):
    """The latest majority for an address."""

    formed_mono: float
    is_current: bool


class Recoveries:
    """Remembers when a majority last formed for each address of each name.

    The end of a majority is no evidence, because a member that misses reports keeps counting the
    old ones for a while.
    """

    def __init__(self) -> None:
        self._by_name: dict[str, dict[str, _UpMajority]] = {}

    def observe(
        self, name: str, states: Mapping[str, int], stored_addresses: Container[str], now: Now
    ) -> None:
        """Record the states of a name's addresses. Others are kept only with a stored failure."""
        majorities = self._by_name.setdefault(name, {})
        for address, majority in list(majorities.items()):
            if address not in states and address not in stored_addresses:
                del majorities[address]
            elif majority.is_current and states.get(address) != UP:
                majorities[address] = majority._replace(is_current=False)
        for address, state in states.items():
            if state == UP and not (address in majorities and majorities[address].is_current):
                majorities[address] = _UpMajority(now.mono, is_current=True)

    def has_recovered(self, name: str, address: str, stored: StoredFailure, now: Now) -> bool:
        """Return whether the address is up, or has come up since ``stored`` began."""
        majority = self._by_name.get(name, {}).get(address)
        if majority is None:
            return False
        return majority.is_current or stored.began_before(majority.formed_mono, now)

    def retain_only(self, names: Container[str]) -> None:
        self._by_name = {name: entry for name, entry in self._by_name.items() if name in names}
