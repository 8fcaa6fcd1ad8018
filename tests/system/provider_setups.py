"""Zones at real and fake providers, each with a configuration, for end-to-end tests.

BIND is a real `named`; AutoDNS is the double, on its own event loop in a thread.
"""

import base64
import copy
import threading
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any, Protocol

import dns.name
import dns.rdataclass
import dns.rdatatype
import dns.zone
import pytest
import trio

from dnslb.model.names import marker_name
from dnslb.providers.autodns import rate_limit
from tests.doubles.autodns.server import ACCOUNT_CONTEXT, PASSWORD, USER, FakeAutoDns
from tests.doubles.autodns.zones import record
from tests.patience import WAIT_TIMEOUT_S
from tests.system.faults.network import HOST_NETNS, NetNamespace
from tests.system.servers.named import (
    ADMIN_KEY,
    DNSLB_TSIG_KEY,
    UPDATE_POLICY,
    Named,
    NamedZone,
    StartNamed,
    start_named,
)

__all__ = ["AutoDnsSetup", "BindSetup", "ProviderSetup", "start_named"]

ZONE = "example.org"
NAME_SERVER = "a.ns14.net"
FOREIGN_RECORDS = 'mail 300 A 198.51.100.25\n@ MX 10 mail\nftp CNAME mail\nwww TXT "not ours"\n'
ADDRESS_TYPES = ("A", "AAAA")


class ProviderSetup(Protocol):
    """A zone at a provider. ``toml`` has the top-level keys that select the provider."""

    toml: str

    def markers(self) -> list[str]: ...

    def set_marker(self, text: str | None) -> None: ...

    def values(self, name: str) -> set[str]:
        """Addresses there now, A and AAAA."""

    def set_values(self, name: str, *values: str, ttl: int = 60) -> None: ...

    def foreign(self) -> object:
        """Everything but the marker and the addresses below www, to be compared."""

    def version(self) -> object:
        """Return a value that changes with every write."""


class BindSetup:
    """A zone at BIND. Each of ``members`` has its own key, whose path contains {member}."""

    def __init__(
        self,
        directory: Path,
        start_named: StartNamed,
        options: str = UPDATE_POLICY,
        netns: NetNamespace = HOST_NETNS,
        members: Iterable[str] = (),
    ) -> None:
        keys_by_member = {name: replace(DNSLB_TSIG_KEY, name=f"{name}-key") for name in members}
        named_options: dict[str, object] = {}
        if keys_by_member:
            all_keys = (*keys_by_member.values(), ADMIN_KEY)
            key_acl = "".join(f'key "{key.name}."; ' for key in all_keys)
            options = f"allow-update {{ {key_acl}}};"
            named_options = {"keys": all_keys, "zone_defaults": f"allow-transfer {{ {key_acl}}};"}
        self.named: Named = start_named(
            NamedZone(ZONE, FOREIGN_RECORDS, options), place=netns, **named_options
        )
        self.key_file = directory / ("{member}.key" if keys_by_member else "tsig.key")
        for name, key in (keys_by_member or {"tsig": DNSLB_TSIG_KEY}).items():
            key_path = directory / f"{name}.key"
            secret = base64.b64encode(key.secret).decode()
            key_path.write_text(
                f'key "{key.name}" {{ algorithm {key.algorithm}; secret "{secret}"; }};\n'
            )
            key_path.chmod(0o600)
        self.toml = (
            'provider = "bind"\nowner-id = "tests"\n'
            f'bind-server = "{netns.address}:{self.named.port}"\n'
            f'bind-key-file = "{self.key_file}"\n'
        )

    def _rdataset(self, name: str, rtype: str) -> list[Any]:
        zone = self.named.transfer(ZONE)
        rdataset = zone.get_rdataset(dns.name.from_text(name), dns.rdatatype.from_text(rtype))
        return list(rdataset) if rdataset else []

    def markers(self) -> list[str]:
        texts = [r.strings[0].decode() for r in self._rdataset(marker_name(ZONE), "TXT")]
        return sorted(texts)

    def set_marker(self, text: str | None) -> None:
        name = f"{marker_name(ZONE)}."

        def edit(update: Any) -> None:
            update.delete(name, "TXT")
            if text is not None:
                update.add(name, 60, "TXT", f'"{text}"')

        self.named.change(ZONE, edit)

    def values(self, name: str) -> set[str]:
        return {r.address for rtype in ADDRESS_TYPES for r in self._rdataset(name, rtype)}

    def set_values(self, name: str, *values: str, ttl: int = 60) -> None:
        def edit(update: Any) -> None:
            update.delete(f"{name}.", "A")
            if values:
                update.add(f"{name}.", ttl, "A", *values)

        self.named.change(ZONE, edit)

    def foreign(self) -> object:
        return [
            line
            for line in self.named.records(ZONE)
            if not line.startswith(f"{marker_name(ZONE)}. ")
            and not (line.startswith(f"www.{ZONE}. ") and line.split()[3] in ADDRESS_TYPES)
        ]

    def version(self) -> object:
        return self.named.serial(ZONE)


class AutoDnsSetup:
    """A zone at the AutoDNS double. The caller closes it."""

    def __init__(self) -> None:
        self.api = FakeAutoDns()
        self.api.is_in_real_time = True
        self.api.zones.add(
            ZONE,
            [
                record("mail", "A", "198.51.100.25", ttl=300),
                record("", "MX", "mail", pref=10),
                record("ftp", "CNAME", "mail"),
                record("www", "TXT", "not ours"),
            ],
        )
        self._trio_token: trio.lowlevel.TrioToken | None = None
        self._scope = trio.CancelScope()
        self._ready_event = threading.Event()
        self._thread = threading.Thread(target=trio.run, args=(self._run,))
        self._thread.start()
        assert self._ready_event.wait(WAIT_TIMEOUT_S)
        self.toml = (
            'provider = "autodns"\nowner-id = "tests"\n'
            f'autodns-username = "{USER}"\nautodns-password = "env:DNSLB_TEST_PASSWORD"\n'
            f'autodns-context = {ACCOUNT_CONTEXT}\nautodns-url = "{self.api.url}"\n'
        )

    async def _run(self) -> None:
        self._trio_token = trio.lowlevel.current_trio_token()
        with self._scope:
            async with trio.open_nursery() as nursery:
                await nursery.start(self.api.serve)
                self._ready_event.set()

    def close(self) -> None:
        assert self._trio_token is not None
        self._trio_token.run_sync_soon(self._scope.cancel)
        self._thread.join()

    @property
    def _records(self) -> list[dict[str, Any]]:
        return list(self.api.zones.records(ZONE))

    def _replace(self, name: str, rtype: str, *records: dict[str, Any]) -> None:
        other_records = [r for r in self._records if (r["name"], r["type"]) != (name, rtype)]
        self.api.zones.zones_by_key[ZONE, NAME_SERVER]["resourceRecords"] = [
            *other_records,
            *records,
        ]

    def markers(self) -> list[str]:
        return sorted(r["value"] for r in self._records if r["name"] == "_dnslb")

    def set_marker(self, text: str | None) -> None:
        records = [] if text is None else [record("_dnslb", "TXT", text, ttl=300)]
        self._replace("_dnslb", "TXT", *records)

    def values(self, name: str) -> set[str]:
        label = name.removesuffix(f".{ZONE}")
        return {
            zone_record["value"]
            for zone_record in self._records
            if zone_record["name"] == label and zone_record["type"] in ADDRESS_TYPES
        }

    def set_values(self, name: str, *values: str, ttl: int = 60) -> None:
        label = name.removesuffix(f".{ZONE}")
        self._replace(label, "A", *(record(label, "A", value, ttl=ttl) for value in values))

    def foreign(self) -> object:
        return copy.deepcopy(
            [
                zone_record
                for zone_record in self._records
                if zone_record["name"] != "_dnslb"
                and not (zone_record["name"] == "www" and zone_record["type"] in ADDRESS_TYPES)
            ]
        )

    def version(self) -> object:
        return self.api.zones.write_count, copy.deepcopy(self._records)


@pytest.fixture
def no_rate_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove this process's rate limit, for tests that do not concern timing."""
    monkeypatch.setattr(FakeAutoDns, "starts_with_limiter", False)
    monkeypatch.setattr(rate_limit, "CALLS_PER_S_WITH_DAEMON", 1000.0)


@pytest.fixture(params=["bind", "autodns"])
def dns_setup(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[ProviderSetup]:
    """Provide each kind of provider in turn."""
    monkeypatch.setenv("DNSLB_TEST_PASSWORD", PASSWORD)
    if request.param == "bind":
        yield BindSetup(tmp_path, request.getfixturevalue("start_named"))
        return
    setup = AutoDnsSetup()
    yield setup
    setup.close()
