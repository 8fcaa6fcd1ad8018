"""Runs the conformance suites against the exec provider: with a strict script that keeps records in
files, and with the example scripts: a hosts file, lexicon against PowerDNS, nsupdate against BIND.
"""

import base64
import importlib.util
import re
import shlex
import sys
from pathlib import Path

import pytest

from dnslb.errors import OutcomeUnknown
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from dnslb.providers.exec.command import DnsCommand
from dnslb.providers.exec.provider import ExecProvider
from tests.conformance.bind_harness import ZONE_RECORDS_TEXT as ZONE_TEXT, BindHarness
from tests.conformance.cname import CnameSuite, cname_rrset
from tests.conformance.fence import FenceHarness, FenceSuite
from tests.conformance.powerdns_harness import MARKER_NAME, PowerDnsHarness
from tests.conformance.provider import (
    ALIAS_NAME,
    ALIAS_TARGET,
    API,
    INITIAL_RRSETS,
    INNER_ZONE,
    MANAGED_NAMES,
    NEW_NAME,
    TOKEN,
    WWW,
    ZONE,
    ProviderHarness,
    ProviderSuite,
    address_rrset,
    write_rrsets,
)
from tests.programs import require_program
from tests.system.servers.named import DNSLB_TSIG_KEY as TSIG_KEY, NamedZone, StartNamed
from tests.system.servers.pdns import API_KEY, Pdns, pdns, pdns_server

__all__ = ["pdns", "pdns_server"]
EXAMPLES_DIR = Path(__file__).parents[2] / "docs/deploy/exec"
PROVIDER_SCRIPT_TEXT = r"""
set -euf
file=$1/$3 action=$2
shift 3
case $action in
get) awk -v names=" $* " 'index(names, " " $1 " ")' "$file" ;;
set)
    name=$1 type=$2 ttl=$3
    shift 3
    awk -v name="$name" -v type="$type" '$1 != name || $3 != type' "$file" >"$file.new"
    for value; do echo "$name $ttl $type $value"; done >>"$file.new"
    mv "$file.new" "$file" ;;
*) exit 64 ;;
esac
"""


class ScriptHarness:
    def __init__(self, directory: Path) -> None:
        self.zone_file = directory / ZONE
        self.zone_file.write_text(f'{WWW} 60 TXT "at our name"\nother.{ZONE} 60 A 198.51.100.2\n')
        for initial_rrset in (*INITIAL_RRSETS, cname_rrset(f"{ALIAS_TARGET}.", ALIAS_NAME)):
            self._store_rrset(initial_rrset.key, initial_rrset)
        self.write_marker(TOKEN)
        command = DnsCommand(
            shlex.join(["sh", "-c", PROVIDER_SCRIPT_TEXT, "script", str(directory)])
        )
        self.provider = ExecProvider(command, (ZONE, INNER_ZONE), TOKEN.owner_id)

    def _keys_by_line(self) -> dict[str, tuple[str, str]]:
        lines = self.zone_file.read_text().splitlines(keepends=True)
        return {line: (line.split()[0], line.split()[2]) for line in lines}

    def _store_rrset(self, key: RRsetKey, new_rrset: RRset | None) -> None:
        lines = [line for line, line_key in self._keys_by_line().items() if line_key != key]
        if new_rrset is not None:
            lines += [
                f"{key.name} {new_rrset.ttl} {key.rtype} {value}\n" for value in new_rrset.values
            ]
        self.zone_file.write_text("".join(lines))

    def write_marker(self, token: FencingToken) -> None:
        key = RRsetKey(MARKER_NAME, "TXT")
        self._store_rrset(key, RRset(key, 300, (marker.format_marker(token),)))

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        self._store_rrset(key, rrset)

    async def set_cname(self, name: str, target: str) -> None:
        self._store_rrset(RRsetKey(name, "CNAME"), cname_rrset(f"{target}.", name))

    async def break_zone(self) -> None:
        self.zone_file.unlink()

    async def foreign(self) -> object:
        managed_keys = {(name, rtype) for name in (WWW, API, NEW_NAME) for rtype in ("A", "AAAA")}
        return {line for line, key in self._keys_by_line().items() if key not in managed_keys}


@pytest.mark.slow
class TestExec(ProviderSuite, FenceSuite, CnameSuite):
    async def write_marker(self, provider_harness: FenceHarness, token: FencingToken) -> None:
        assert isinstance(provider_harness, ScriptHarness)
        provider_harness.write_marker(token)

    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> ScriptHarness:
        return ScriptHarness(tmp_path)


class ExampleScriptSuite:
    """The tests that depend on a script's own reads and writes of addresses."""

    test_read_is_exact = ProviderSuite.test_read_returns_the_records_of_the_requested_names
    test_write_matches_the_plan = ProviderSuite.test_write_applies_exactly_the_plan
    test_look_alikes_stay_unchanged = ProviderSuite.test_names_that_resemble_ours_stay_unchanged


class HostsFileHarness:
    def __init__(self, file: Path) -> None:
        self.file = file
        file.write_text(f"# {WWW}\n198.51.100.1\tnas nas.{ZONE}  # beside {WWW}\n")
        for initial_rrset in INITIAL_RRSETS:
            self._store_rrset(initial_rrset.key, initial_rrset)
        command = DnsCommand(shlex.join([str(EXAMPLES_DIR / "hosts"), str(file)]))
        self.provider = ExecProvider(command, (ZONE,), TOKEN.owner_id, uses_marker=False)

    def _store_rrset(self, key: RRsetKey, new: RRset | None) -> None:
        lines = [
            line
            for line in self.file.read_text().splitlines(keepends=True)
            if line.startswith("#") or (line.split()[1], "AAAA" if ":" in line else "A") != key
        ]
        lines += [f"{address} {key.name} # {new.ttl}\n" for address in new.values] if new else []
        self.file.write_text("".join(lines))

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        self._store_rrset(key, rrset)

    async def foreign(self) -> object:
        lines = self.file.read_text().splitlines()
        return [
            line for line in lines if line.startswith("#") or line.split()[1] not in MANAGED_NAMES
        ]


@pytest.mark.slow
class TestHostsExample(ExampleScriptSuite):
    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> HostsFileHarness:
        return HostsFileHarness(tmp_path / "hosts")


@pytest.mark.slow
class TestNsupdateExample(ExampleScriptSuite):
    """The real ``dig`` and ``nsupdate`` get the server's port, and TSIG instead of Kerberos."""

    @pytest.fixture
    def provider_harness(self, start_named: StartNamed, tmp_path: Path) -> BindHarness:
        dig, nsupdate = require_program("dig"), require_program("nsupdate")
        server = start_named(NamedZone(ZONE, ZONE_TEXT))
        host, port = server.address
        tsig_key_arg = f"hmac-sha256:{TSIG_KEY.name}:{base64.b64encode(TSIG_KEY.secret).decode()}"
        wrapper_script = f"""
            dig() {{ {dig} -p {port} "$@"; }}
            nsupdate() {{ [ "$*" = -g ] && {nsupdate} -p {port} -y {tsig_key_arg}; }}
            . {shlex.quote(str(EXAMPLES_DIR / "nsupdate-gss"))}"""
        (keytab := tmp_path / "keytab").touch()
        command = DnsCommand(shlex.join(["sh", "-c", wrapper_script, "script", host, str(keytab)]))
        return BindHarness(
            server, ExecProvider(command, (ZONE,), TOKEN.owner_id, uses_marker=False)
        )


@pytest.fixture
def lexicon_harness(pdns: Pdns, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> PowerDnsHarness:
    if importlib.util.find_spec("lexicon") is None:
        pytest.skip("lexicon not found: install the PyPI package dns-lexicon")
    settings = tmp_path / "lexicon.yml"
    settings.write_text(f"provider_name: powerdns\npowerdns:\n  pdns_server: {pdns.url}\n")
    monkeypatch.setenv("LEXICON_POWERDNS_AUTH_TOKEN", API_KEY)
    command_line = shlex.join([sys.executable, str(EXAMPLES_DIR / "lexicon"), str(settings)])
    command = DnsCommand(command_line, ["LEXICON_POWERDNS_AUTH_TOKEN"])
    harness = PowerDnsHarness(pdns)
    harness.provider = ExecProvider(command, (ZONE, INNER_ZONE), TOKEN.owner_id)
    return harness


@pytest.mark.slow
async def test_lexicon_example_replaces_an_address_at_powerdns(
    lexicon_harness: PowerDnsHarness,
) -> None:
    foreign_records, new_rrset = (
        await lexicon_harness.foreign(),
        address_rrset(WWW, "192.0.2.1", "192.0.2.3"),
    )
    await write_rrsets(lexicon_harness.provider, {new_rrset.key: new_rrset}, MANAGED_NAMES)
    assert lexicon_harness.server.records(ZONE)[new_rrset.key] == (60, list(new_rrset.values))
    assert await lexicon_harness.foreign() == foreign_records


_TTL_LIMITATION = "lexicon keeps the TTL of an existing RRset; dnslb reports that in a notice"
LEXICON_LIMITATIONS = {
    "test_write_applies_exactly_the_plan[ttl]": _TTL_LIMITATION,
    "test_write_applies_exactly_the_plan[several]": _TTL_LIMITATION,
}


@pytest.mark.long
class TestLexicon(ProviderSuite, FenceSuite):
    async def write_marker(self, provider_harness: FenceHarness, token: FencingToken) -> None:
        assert isinstance(provider_harness, PowerDnsHarness)
        key = RRsetKey(MARKER_NAME, "TXT")
        await provider_harness.edit(key, RRset(key, 300, (f'"{marker.format_marker(token)}"',)))

    @pytest.fixture
    def provider_harness(
        self, lexicon_harness: PowerDnsHarness, request: pytest.FixtureRequest
    ) -> PowerDnsHarness:
        name_without_version = re.sub(r"\[\d+\.\d+-?", "[", request.node.name).removesuffix("[]")
        if reason := LEXICON_LIMITATIONS.get(name_without_version):
            expected_error = pytest.RaisesGroup(AssertionError)
            request.applymarker(pytest.mark.xfail(reason=reason, raises=expected_error))
        return lexicon_harness

    async def test_cname_is_refused_rather_than_deleted_first(
        self, provider_harness: ProviderHarness
    ) -> None:
        foreign_records, new_cname = (
            await provider_harness.foreign(),
            cname_rrset("other.example.net.", ALIAS_NAME),
        )
        with pytest.raises(OutcomeUnknown, match="cannot replace a CNAME"):
            await write_rrsets(
                provider_harness.provider, {new_cname.key: new_cname}, frozenset({ALIAS_NAME})
            )
        assert await provider_harness.foreign() == foreign_records
