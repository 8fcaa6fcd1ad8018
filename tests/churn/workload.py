"""Endless churn on an installation of constant size.

Thirty rounds are one busy hour: 90 failures, 60 changed addresses, 30 new names with
``delete-after``, 20 drains, 15 reloads and 12 leader transfers. No name or address returns.
"""

import json
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from ipaddress import IPv4Address
from itertools import count
from pathlib import Path
from typing import Any

ZONE = "example.org"
DOMAIN = f"churn.{ZONE}"
CONFIGURED_NAME = f"configured.{ZONE}"
STABLE_ADDRESS = "127.2.0.1"
"""Every name has this address, which never fails, and one that takes the churn."""
_STEPS = ("fail", "recover", "replace", *("fail", "recover") * 2, "replace")
"""What happens to a server in consecutive rounds. There is one server at each step."""
_PREVIEW_ROUNDS = 2
_DELETION_ROUNDS = 3
"""How many rounds after its last one a preview's records must be gone."""

type Request = Callable[[str, str, object], Awaitable[tuple[int, Any]]]
"""Sends a path and a body to a member's control API, and returns the status and the response."""


class Churn:
    """The servers and names of the current round."""

    def __init__(self, targets_file: Path, interval_s: int) -> None:
        self.round = 0
        self.failed_addresses: set[str] = set()
        self._targets_file = targets_file
        self._interval_s = interval_s
        self._unused_addresses = (str(IPv4Address(STABLE_ADDRESS) + n) for n in count(1))
        self._unused_names = (f"preview-{n}.{DOMAIN}" for n in count())
        self._address_by_name = {
            f"app-{n}.{DOMAIN}": next(self._unused_addresses) for n in range(len(_STEPS))
        }
        self._previews: deque[tuple[str, str]] = deque(maxlen=_PREVIEW_ROUNDS)
        self._configured_address = next(self._unused_addresses)
        self._drained_address = self._cleared_address = ""

    @property
    def _declared(self) -> dict[str, str]:
        return self._address_by_name | dict(self._previews)

    @property
    def expected_records(self) -> dict[str, set[str]]:
        """The addresses that DNS must return once it has followed this round."""
        addresses = self._declared | {CONFIGURED_NAME: self._configured_address}
        absent = {*self.failed_addresses, self._drained_address}
        return {name: {STABLE_ADDRESS, address} - absent for name, address in addresses.items()}

    @property
    def deleted_names(self) -> list[str]:
        """The names that `delete-after` must have deleted by this round, but not by the last."""
        number = self.round - 1 - _PREVIEW_ROUNDS - _DELETION_ROUNDS
        return [f"preview-{number}.{DOMAIN}"] if number >= 0 else []

    @property
    def tables_toml(self) -> str:
        policy = f"interval = {self._interval_s}\nup-after = 0\nttl = 5\n"
        return (
            f'[lb."{CONFIGURED_NAME}"]\n'
            f"endpoints = {json.dumps(self._urls(self._configured_address))}\n{policy}"
            f'[discover."{DOMAIN}"]\nfrom = "{self._targets_file}"\ndelete-after = "10s"\n'
            f'networks = ["127.0.0.0/8"]\n{policy}'
        )

    def _urls(self, address: str) -> list[str]:
        return [f"tcp://{STABLE_ADDRESS}:80", f"http://{address}:80"]

    def advance(self) -> None:
        """Decide the next round."""
        self.round += 1
        self.failed_addresses.clear()
        for index, (name, address) in enumerate(self._address_by_name.items()):
            step = _STEPS[(self.round + index) % len(_STEPS)]
            if step == "fail":
                self.failed_addresses.add(address)
            elif step == "replace":
                self._address_by_name[name] = next(self._unused_addresses)
        self._previews.append((next(self._unused_names), next(self._unused_addresses)))
        if self.round % 4 == 0:  # Every second reload finds an unchanged file.
            self._configured_address = next(self._unused_addresses)
        self._cleared_address = self._drained_address
        is_drain_due = self.round % 3 != 1
        self._drained_address = self._previews[0][1] if is_drain_due else ""

    def write_targets(self) -> None:
        groups = [
            {"targets": self._urls(address), "labels": {"name": name}}
            for name, address in self._declared.items()
        ]
        new_file = self._targets_file.with_suffix(".new")
        new_file.write_text(json.dumps(groups))
        new_file.replace(self._targets_file)

    async def operate(
        self, members: Sequence[str], request: Request, rounds_per_transfer: float = 2.5
    ) -> list[str]:
        """Send this round's commands, and return the errors."""
        calls: list[tuple[str, str, object]] = [(member, "status", None) for member in members]
        if self._cleared_address:
            clear = {"kind": "clear", "subjects": [self._cleared_address]}
            calls.append((members[0], "commands", clear))
        if self._drained_address:
            drain = {"kind": "drain", "subjects": [self._drained_address], "reason": "churn"}
            calls.append((members[0], "commands", drain))
        if len(members) > 1 and self.round % rounds_per_transfer < 1:
            calls.append((members[0], "raft", {"command": "leadership_transfer", "arguments": []}))
        if self.round % 2 == 0:
            calls += [(member, "reload", {}) for member in members]
        responses = [await request(*call) for call in calls]
        return [str(response) for status, response in responses if status != 200]
