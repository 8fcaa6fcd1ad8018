"""Tells whether an address has recovered since a failure that another process has stored."""

from collections.abc import Container, Mapping
from dataclasses import dataclass

from dnslb.model.current_time import Now
from dnslb.model.state.stored_failures import StoredFailure
from dnslb.model.votes.health import UP


@dataclass(slots=True)
class _UpMajority:
    """The latest majority for an address."""

    formed_mono: float
    is_current: bool = True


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
        for address, state in states.items():
            majority = majorities.get(address)
            if majority is not None and majority.is_current:
                majority.is_current = state == UP
            elif state == UP:
                majorities[address] = _UpMajority(now.mono)
        for address in majorities.keys() - states:
            if address in stored_addresses:
                majorities[address].is_current = False
            else:
                del majorities[address]

    def has_recovered(self, name: str, address: str, stored: StoredFailure, now: Now) -> bool:
        """Return whether the address is up, or has come up since ``stored`` began."""
        majority = self._by_name.get(name, {}).get(address)
        if majority is None:
            return False
        return majority.is_current or stored.began_before(majority.formed_mono, now)

    def retain_only(self, names: Container[str]) -> None:
        self._by_name = {name: entry for name, entry in self._by_name.items() if name in names}
