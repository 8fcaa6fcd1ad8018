"""The lexicon example with lexicon's real provider classes, against doubles of their services.

The script runs in this process, where its requests reach only the double. `test_provider_exec.py`
runs it as a program, against PowerDNS.
"""

import importlib
import io
import json
import runpy
import sys
from collections.abc import Sequence
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch
from urllib.parse import parse_qsl, urlsplit

import pytest
import requests
import trio

from dnslb.errors import OutcomeUnknown, ProviderError
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.net.system.subprocesses import CapturedOutput
from dnslb.providers.common import marker
from dnslb.providers.exec.command import DnsCommand
from dnslb.providers.exec.provider import ExecProvider
from tests.conformance.fence import FenceSuite
from tests.conformance.provider import (
    INITIAL_RRSETS,
    MANAGED_NAMES,
    TOKEN,
    WWW,
    ZONE,
    ProviderSuite,
    address_rrset,
    write_rrsets,
)
from tests.conformance.real_zones import DisabledRecordSuite, RealZoneSuite
from tests.doubles.hosted.api import API_TOKEN, Call, Fault, Reply
from tests.doubles.hosted.digitalocean import DigitalOcean
from tests.doubles.hosted.lexicon_services import Hover, Ionos, Linode, Vultr
from tests.doubles.hosted.record_services import Record, RecordService

SCRIPT_PATH = Path(__file__).parents[2] / "docs/deploy/exec/lexicon"
TWO_ADDRESS_RRSET = address_rrset(WWW, "192.0.2.1", "192.0.2.2")


class InProcessLexiconCommand(DnsCommand):
    def __init__(self, settings: Path, api: RecordService) -> None:
        super().__init__(str(SCRIPT_PATH))
        self._settings, self._api = settings, api

    async def run(self, arguments: Sequence[str]) -> CapturedOutput:
        await trio.lowlevel.checkpoint()
        stdout, stderr, exit_code = io.StringIO(), io.StringIO(), 0
        with (
            patch.object(sys, "argv", [str(SCRIPT_PATH), str(self._settings), *arguments]),
            patch.object(requests.adapters.HTTPAdapter, "send", self._send),
            redirect_stdout(stdout),
            redirect_stderr(stderr),
        ):
            try:
                runpy.run_path(str(SCRIPT_PATH), run_name="__main__")
            except (SystemExit, requests.HTTPError, KeyError) as error:
                # lexicon raises KeyError after a refused login at Hover, which sets no cookie.
                exit_code = 1
                stderr.write(str(error))
            finally:
                # These aliases warn when touched, and Hypothesis inspects every loaded module.
                for module_name in ("cli", "discovery", "parser"):
                    sys.modules.pop(f"lexicon.{module_name}", None)
        return CapturedOutput(exit_code, stdout.getvalue().encode(), stderr.getvalue().encode())

    def _send(self, request: Any, **_: object) -> requests.Response:
        url = urlsplit(request.url)
        assert url.hostname == self._api.host
        query = dict(parse_qsl(url.query))
        reply = self._api.reply_to(
            Call(request.method, url.path, query, request.headers, request.body)
        )
        response = requests.Response()
        response.status_code, response.url = reply.status, request.url
        text = reply.body if isinstance(reply.body, str) else json.dumps(reply.body)
        response.raw = io.BytesIO(text.encode())
        if cookie := reply.headers.get("Set-Cookie"):
            response.cookies.set(*cookie.split("="))
        return response


class LexiconHarness:
    def __init__(self, api: RecordService, directory: Path) -> None:
        self.api, self.settings = api, directory / "lexicon.yml"
        credentials = {
            "auth_token": API_TOKEN,
            "api_key": API_TOKEN,
            "auth_password": API_TOKEN,
            "auth_totp_secret": "A" * 32,
        }
        name = api.provider_name
        self.settings.write_text(json.dumps({"provider_name": name, name: credentials}))
        for initial_rrset in INITIAL_RRSETS:
            api.put_rrset(*initial_rrset.key, initial_rrset.ttl, initial_rrset.values)
        api.put_rrset(ZONE, "MX", 300, [f"10 mail.{ZONE}"])
        api.put_rrset(WWW, "TXT", 300, ['"at our name, yet not ours"'])
        api.put_rrset(f"_dnslb.{ZONE}", "TXT", 300, [f'"{marker.format_marker(TOKEN)}"'])
        self.provider = ExecProvider(
            InProcessLexiconCommand(self.settings, api), [ZONE], TOKEN.owner_id
        )

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        self.api.put_rrset(*key, *((rrset.ttl, rrset.values) if rrset else (0, ())))

    async def foreign(self) -> object:
        managed_keys = {(name, rtype) for name in MANAGED_NAMES for rtype in ("A", "AAAA")}
        managed_keys.add((f"_dnslb.{ZONE}", "TXT"))
        return {
            key: stored_rrset
            for key, stored_rrset in self.api.rrsets().items()
            if key not in managed_keys
        }

    async def write(self, new_rrset: RRset) -> None:
        await write_rrsets(
            self.provider, {new_rrset.key: new_rrset}, frozenset({new_rrset.key.name})
        )


@pytest.fixture(
    params=[Linode, DigitalOcean, Vultr, Hover],
    ids=lambda service_class: service_class.provider_name,
)
def provider_harness(request: pytest.FixtureRequest, tmp_path: Path) -> LexiconHarness:
    return LexiconHarness(request.param(), tmp_path)


@pytest.fixture
def linode_harness(tmp_path: Path) -> LexiconHarness:
    return LexiconHarness(Linode(), tmp_path)


@pytest.mark.slow
class TestServices:
    test_look_alikes_stay_unchanged = ProviderSuite.test_names_that_resemble_ours_stay_unchanged
    test_read_is_exact = ProviderSuite.test_read_returns_the_records_of_the_requested_names
    test_marker_can_be_taken = FenceSuite.test_a_newer_token_takes_over_and_shuts_the_older_one_out

    async def test_name_is_never_empty_while_its_addresses_are_exchanged(
        self, provider_harness: LexiconHarness
    ) -> None:
        await provider_harness.write(address_rrset(WWW, "192.0.2.7"))
        assert all(TWO_ADDRESS_RRSET.key in zone for zone in provider_harness.api.history)
        assert provider_harness.api.rrsets()[TWO_ADDRESS_RRSET.key][1] == ["192.0.2.7"]


@pytest.mark.slow
class TestRealZones(RealZoneSuite, DisabledRecordSuite):
    @pytest.fixture
    def service_double(self) -> RecordService:
        return Ionos()

    @pytest.fixture
    def provider_harness(self, service_double: RecordService, tmp_path: Path) -> LexiconHarness:
        return LexiconHarness(service_double, tmp_path)


@pytest.mark.slow
class TestRealZonesAtOtherServices(RealZoneSuite):
    """These have no disabled records, but all except Hover have pages."""

    @pytest.fixture
    def service_double(self, provider_harness: LexiconHarness) -> RecordService:
        return provider_harness.api


async def test_failed_listing_is_an_error_and_not_an_empty_zone(
    linode_harness: LexiconHarness,
) -> None:
    linode_harness.api.faults.append(Fault("GET", "/records", Reply(500, "broken")))
    with pytest.raises(ProviderError, match="500 Server Error"):
        await linode_harness.provider.read(ZONE, MANAGED_NAMES)


@pytest.mark.slow
async def test_unknown_ttl_is_reported_as_a_day_and_failover_goes_on(
    linode_harness: LexiconHarness,
) -> None:
    """lexicon creates Linode's records with the zone's default TTL, beside those with their own."""
    await linode_harness.write(address_rrset(WWW, *TWO_ADDRESS_RRSET.values, "192.0.2.3"))
    assert (await linode_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets[
        TWO_ADDRESS_RRSET.key
    ].ttl == 86400
    await linode_harness.write(address_rrset(WWW, "192.0.2.3"))
    assert linode_harness.api.rrsets()[TWO_ADDRESS_RRSET.key] == (0, ["192.0.2.3"])


async def test_nothing_is_deleted_if_an_accepted_record_is_missing(
    linode_harness: LexiconHarness,
) -> None:
    linode_harness.api.faults.append(Fault("POST", "/records", Reply(200, {})))
    with pytest.raises(OutcomeUnknown, match=r"could not add 192\.0\.2\.7, so nothing was deleted"):
        await linode_harness.write(address_rrset(WWW, "192.0.2.7"))
    assert linode_harness.api.rrsets()[TWO_ADDRESS_RRSET.key][1] == list(TWO_ADDRESS_RRSET.values)


@pytest.mark.parametrize("identifier", [0, 1], ids=["none", "shared"])
async def test_record_without_its_own_identifier_is_not_deleted(
    linode_harness: LexiconHarness, identifier: int
) -> None:
    linode_harness.api.records[1].id = identifier
    with pytest.raises(OutcomeUnknown, match="it has no unique identifier"):
        await linode_harness.write(address_rrset(WWW, "192.0.2.1", "192.0.2.7"))
    assert linode_harness.api.writes == []


async def test_address_in_another_spelling_is_kept(linode_harness: LexiconHarness) -> None:
    linode_harness.api.put_rrset(WWW, "AAAA", 60, ["2001:DB8:0::1", "2001:db8::2"])
    await linode_harness.write(address_rrset(WWW, "2001:db8::1"))
    assert [request.method for request in linode_harness.api.writes] == ["DELETE"]


async def test_text_of_another_record_cannot_break_the_read(linode_harness: LexiconHarness) -> None:
    linode_harness.api.put_rrset(WWW, "TXT", 60, ["", f"first\n{WWW} 60 A 192.0.2.66"])
    assert (await linode_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets[
        TWO_ADDRESS_RRSET.key
    ] == TWO_ADDRESS_RRSET


@pytest.mark.parametrize(
    "name", ["namecheap", "gandi", "sakuracloud", "dnsimple", "timeweb", "auto", "linoed"]
)
async def test_unsafe_provider_is_refused_at_the_first_read(
    linode_harness: LexiconHarness, name: str
) -> None:
    linode_harness.settings.write_text(f"provider_name: {name}\n")
    with pytest.raises(ProviderError, match=f"provider '{name}' is not known to list all records"):
        await linode_harness.provider.read(ZONE, MANAGED_NAMES)


async def test_label_is_not_taken_for_the_apex_if_that_is_listed_by_its_name(
    linode_harness: LexiconHarness,
) -> None:
    linode_harness.api.records += [
        Record(98, ZONE, "NS", "ns1", 60),
        Record(99, "@", "A", "192.0.2.1", 60),
    ]
    assert (await linode_harness.provider.read(ZONE, frozenset({ZONE}))).rrsets == {}


def flat_records(flag: str, on: object, off: object, *fields: str) -> list[dict[str, object]]:
    """Return an enabled and a disabled record; ``fields`` name id, name, type, value and TTL."""
    rows = ((1, WWW, "A", "192.0.2.1", 60, on), (2, WWW, "A", "192.0.2.2", 60, off))
    keys = (*(fields or ("id", "name", "type", "content", "ttl")), flag)
    return [dict(zip(keys, row, strict=True)) for row in rows]


RRSETS = [
    {
        "name": f"{WWW}.",
        "type": "A",
        "ttl": 60,
        "records": [
            {"content": "192.0.2.1", "disabled": False},
            {"content": "192.0.2.2", "disabled": True},
        ],
    }
]
POWERDNS_RESPONSE = SimpleNamespace(json=lambda: {"rrsets": RRSETS})
CLOUDNS_FIELDS = ("id", "host", "type", "record", "ttl")
CLOUDXNS_FIELDS = ("record_id", "host", "type", "value", "ttl")
DNSPARK_FIELDS = ("record_id", "rname", "rtype", "rdata", "ttl")
DYNU_FIELDS = ("id", "hostname", "recordType", "ipv4Address", "ttl")
ZILORE_FIELDS = ("record_id", "record_name", "record_type", "record_value", "record_ttl")
LISTING_BY_SERVICE = {
    "aurora": flat_records("disabled", False, True),
    "cloudns": dict(enumerate(flat_records("status", "1", 0, *CLOUDNS_FIELDS))),
    "cloudxns": {"data": flat_records("status", "ok", "userstop", *CLOUDXNS_FIELDS)},
    "devnomads": POWERDNS_RESPONSE,
    "dnspark": {"records": flat_records("active", "Y", "N", *DNSPARK_FIELDS)},
    "dynu": {
        "dnsRecords": [
            record
            | {"updatedOn": "", "group": "", "content": f"{WWW}. 60 IN A {record['ipv4Address']}"}
            for record in flat_records("state", True, False, *DYNU_FIELDS)
        ]
    },
    "powerdns": POWERDNS_RESPONSE,
    "rage4": flat_records("is_active", True, False),
    "rcodezero": {"data": RRSETS},
    "regfish": {
        "response": flat_records("active", True, False, "id", "name", "type", "data", "ttl")
    },
    "zilore": {"response": flat_records("record_status", "enabled", "disabled", *ZILORE_FIELDS)},
}
"""What each provider's ``_request`` returns for a zone, with the field names of the service."""


@pytest.mark.slow
@pytest.mark.parametrize("service", LISTING_BY_SERVICE)
async def test_disabled_record_is_seen_at_every_service_that_has_the_flag(
    linode_harness: LexiconHarness, monkeypatch: pytest.MonkeyPatch, service: str
) -> None:
    provider_class = importlib.import_module(f"lexicon._private.providers.{service}").Provider
    monkeypatch.setattr(
        provider_class, "authenticate", lambda self: setattr(self, "domain_id", "1")
    )
    monkeypatch.setattr(provider_class, "_request", lambda *_, **__: LISTING_BY_SERVICE[service])
    options = {"auth_token": API_TOKEN, "pdns_server": "http://127.0.0.1:1"}
    linode_harness.settings.write_text(json.dumps({"provider_name": service, service: options}))
    command = InProcessLexiconCommand(linode_harness.settings, linode_harness.api)
    output = await command.run(["get", ZONE, WWW])
    assert output.stdout.decode() == f"{WWW} 60 A 192.0.2.1\n"
    output = await command.run(["set", ZONE, WWW, "A", "60", "192.0.2.2"])
    assert output.exit_code == 1
    assert b"has a disabled record (192.0.2.2)" in output.stderr


@pytest.mark.slow
async def test_state_of_the_domain_is_not_taken_for_that_of_a_record_with_the_same_id(
    linode_harness: LexiconHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    def request(_provider: object, _action: str, url: str, *_: object, **__: object) -> object:
        domains = {"domainName": ZONE, "domains": [{"id": 1, "name": ZONE, "state": "Complete"}]}
        return LISTING_BY_SERVICE["dynu"] if url.endswith("/record") else domains

    monkeypatch.setattr("lexicon._private.providers.dynu.Provider._request", request)
    linode_harness.settings.write_text("provider_name: dynu\n")
    command = InProcessLexiconCommand(linode_harness.settings, linode_harness.api)
    output = await command.run(["get", ZONE, WWW])
    assert output.stdout.decode() == f"{WWW} 60 A 192.0.2.1\n"
