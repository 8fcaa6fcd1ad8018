"""Runs the selection rules once for all the names that have the same inputs.

The names of a hosting company list the same servers, so a failure gives them all the same
selection. What a name has of its own, such as its checks, timers, overrides and flap history, has
already been applied to its candidates. The rules read only `SelectionInput`, which lacks the name.
"""

from collections.abc import Collection, Hashable, Mapping, Sequence

from dnslb.decide.selection.desired import choose_addresses
from dnslb.decide.selection.inputs import (
    NO_HISTORY,
    AddressCandidate,
    AddressHistory,
    SelectionInput,
)
from dnslb.decide.selection.result import DesiredAddresses
from dnslb.model.balancers.loadbalancer import Policy


class SharedSelections:
    """The selections of one pass. Names share the returned objects, and must not change them."""

    def __init__(self) -> None:
        self._by_key: dict[Hashable, tuple[SelectionInput, DesiredAddresses]] = {}

    def select(
        self,
        policy: Policy,
        candidates: Sequence[AddressCandidate],
        dns_addrs: tuple[str, ...] | None,
        history: AddressHistory,
    ) -> tuple[SelectionInput, DesiredAddresses]:
        """Return the inputs of the rules, and the addresses that the rules select."""
        key = selection_key(policy, candidates, dns_addrs, history)
        if (selection := self._by_key.get(key)) is None:
            inputs = SelectionInput(policy, candidates, dns_addrs, history)
            selection = self._by_key[key] = (inputs, choose_addresses(inputs))
        return selection


def selection_key(
    policy: Policy,
    candidates: Sequence[AddressCandidate],
    dns_addrs: tuple[str, ...] | None,
    history: AddressHistory,
) -> tuple[Hashable, ...]:
    """Return a value that is equal only for the same inputs."""
    history_key = () if history == NO_HISTORY else tuple(map(_to_hashable, history))
    return policy, tuple(candidates), dns_addrs, history_key


def _to_hashable(value: object) -> Hashable:
    if isinstance(value, Mapping):
        return tuple(value.items())
    return tuple(value) if isinstance(value, Collection) else value
