"""Endless churn on an installation of constant size, for simulated and for real time.

Thirty `REALISTIC` rounds are one busy hour: 90 failures, 60 changed addresses, 30 new names with
``delete-after``, 20 drains, 15 reloads and 12 leader transfers. No name or address returns.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from ipaddress import IPv4Address
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

ZONE = "example.org"
DOMAIN = f"churn.{ZONE}"
CONFIGURED_NAME = f"configured.{ZONE}"
STABLE_ADDRESS = "127.2.0.1"
"""Every name has this address, which never fails, and one that takes the churn."""
_PREVIEW_ROUNDS = 2
_DELETION_ROUNDS = 3
"""How many rounds after its last one a preview's records must be gone."""

Request = Callable[[str, str, object], Awaitable[tuple[int, Any]]]
"""Sends a path and a body to a member's control API, and returns the status and the response."""


class Shape(NamedTuple):
    """The size of the installation, and what happens in each round."""

    steps: tuple[str, ...]
    """What happens to a server in consecutive rounds. There is one server at each step."""
    names_per_server: int
    previews_per_round: int
    protocol: str
    """Names share a server's TCP check, whereas each has its own HTTP check."""


REALISTIC = Shape(("fail", "recover", "replace", *("fail", "recover") * 2, "replace"), 1, 1, "http")
BATCHED = Shape(("fail", "recover", "replace"), 40, 8, "tcp")
"""Many records change in each write, which makes a change cheap."""


class Churn:
    """The servers and names of the current round."""

    def __init__(self, targets_file: Path, shape: Shape, port: int, interval_s: int) -> None:
        self.round = 0
        self.change_count = 0
        self.failed_addresses: set[str] = set()
        self._targets_file = targets_file
        self._port = port
        self._interval_s = interval_s
        self._unused_addresses = (str(IPv4Address(STABLE_ADDRESS) + n) for n in count(1))
        self._unused_names = (f"preview-{n}.{DOMAIN}" for n in count())
        self._address_by_name = {
            f"app-{n}.{DOMAIN}": next(self._unused_addresses) for n in range(len(shape.steps))
        }
        self._shape = shape
        self._previews: deque[tuple[str, str]] = deque(maxlen=_PREVIEW_ROUNDS)
        self._configured_address = next(self._unused_addresses)
        self._drained_address = self._cleared_address = ""

    @property
    def _declared(self) -> dict[str, str]:
        groups = (
            (self._address_by_name.items(), self._shape.names_per_server),
            (self._previews, self._shape.previews_per_round),
        )
        return {
            f"n{n}-{name}": ip for pairs, size in groups for name, ip in pairs for n in range(size)
        }

    @property
    def running_addresses(self) -> set[str]:
        addresses = {STABLE_ADDRESS, self._configured_address, *self._declared.values()}
        return addresses - self.failed_addresses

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
        name_count = self._shape.previews_per_round if number >= 0 else 0
        return [f"n{n}-preview-{number}.{DOMAIN}" for n in range(name_count)]

    @property
    def tables_toml(self) -> str:
        policy = f"interval = {self._interval_s}\nup-after = 0\nttl = 5\n"
        return (
            f'[lb."{CONFIGURED_NAME}"]\n'
            f"endpoints = {json.dumps(self._urls('http', self._configured_address))}\n{policy}"
            f'[discover."{DOMAIN}"]\nfrom = "{self._targets_file}"\ndelete-after = "10s"\n{policy}'
        )

    def _urls(self, protocol: str, address: str) -> list[str]:
        return [f"tcp://{STABLE_ADDRESS}:{self._port}", f"{protocol}://{address}:{self._port}"]

    def advance(self) -> None:
        """Decide the next round, and count the names whose records it changes."""
        old_records = self.expected_records
        self.round += 1
        self.failed_addresses.clear()
        for index, (name, address) in enumerate(self._address_by_name.items()):
            step = self._shape.steps[(self.round + index) % len(self._shape.steps)]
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
        records = self.expected_records
        names = records.keys() | old_records.keys()
        self.change_count += sum(records.get(name) != old_records.get(name) for name in names)

    def write_targets(self) -> None:
        groups = [
            {"targets": self._urls(self._shape.protocol, address), "labels": {"name": name}}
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
