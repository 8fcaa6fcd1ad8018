"""A directory of zone files as a `ZoneService`, whose calls are system calls."""

import errno
import os
import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import dns.zone
import pytest

from dnslb.providers.zonefile.provider import ZoneFileProvider
from tests.conformance.provider import ZONE
from tests.conformance.zone_services.call_faults import CallFaults
from tests.conformance.zone_services.dns_zones import rrsets_of
from tests.conformance.zonefile_harness import TEXT, ZoneFileHarness
from tests.doubles.hosted.api import RRsets, to_relative_name
from tests.fake_clock import FakeClock

_SYSTEM_CALLS = ("open", "fchmod", "fsync", "rename")


class ZoneFiles(CallFaults):
    def __init__(self, harness: ZoneFileHarness, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self._harness = harness
        self._path = harness.zone_path
        self._private_path = self._path.with_name(f"db.{ZONE}")
        calls = {name: partial(self._call, getattr(os, name)) for name in _SYSTEM_CALLS}
        monkeypatch.setattr("dnslb.providers.zonefile.disk.os", SimpleNamespace(**vars(os) | calls))

    def _call(self, system_call: Callable[..., Any], *arguments: Any) -> Any:
        if self.refuses_this_call():
            raise OSError(errno.EACCES, os.strerror(errno.EACCES))
        result = system_call(*arguments)
        self.history.append(self.rrsets())
        return result

    def rrsets(self) -> RRsets:
        return _read(self._path)

    def use_default_ttl(self, name: str) -> int:
        """Remove the TTLs of the A records in `TEXT`, so that its $TTL applies."""
        pattern = rf"(?m)^({to_relative_name(name)} +| +)60 (IN A )"
        self._path.write_text(re.sub(pattern, r"\1\2", self._path.read_text()))
        return 3600

    def add_disabled(self, name: str, address: str) -> None:
        with self._path.open("a") as file:
            file.write(f";{name}. 60 A {address}\n")

    def disabled_values(self) -> list[str]:
        return re.findall(r"(?m)^;\S+ 60 A (\S+)$", self._path.read_text())

    def add_private_twin(self) -> None:
        """Add the file of another view, and choose the public one as an operator must."""
        self._private_path.write_text(TEXT.replace("192.0.2.", "10.0.0."))
        self._harness.provider = ZoneFileProvider(
            self._path.parent, clock=FakeClock(wall_at=0.0), paths_by_zone={ZONE: self._path}
        )

    def private_addresses(self, name: str) -> list[str]:
        return _read(self._private_path)[name, "A"][1]


def _read(path: Path) -> RRsets:
    return rrsets_of(dns.zone.from_text(path.read_text(), f"{ZONE}.", relativize=False))
