"""``dnslb adopt`` and ``dnslb fence reset`` against a real BIND and the AutoDNS double."""

import io
import shutil
from pathlib import Path
from typing import Any

import pytest

from dnslb.cli.main import run
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.repository import ROOT
from tests.system.provider_setups import ZONE, BindSetup, ProviderSetup
from tests.system.servers.named import UPDATE_POLICY, NamedZone, StartNamed

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("no_rate_limit")]
type OutputCapture = pytest.CaptureFixture[str]
FOREIGN_MARKER = marker.format_marker(FencingToken("them", 1_700_000_000, 3, "n0"))
OWN_MARKER = marker.format_marker(FencingToken("tests", 1_700_000_000, 0, "n1"))


class CliRunner:
    """Runs commands with the configuration of a provider setup. ``err`` is the last error
    output.
    """

    def __init__(self, dns_setup: ProviderSetup, directory: Path, capsys: OutputCapture) -> None:
        self.dns_setup = dns_setup
        self.config_path = directory / "dnslb.toml"
        self.config_path.write_text(f'election = "singleton"\n{dns_setup.toml}')
        self.config_path.chmod(0o600)
        self._capsys = capsys
        self.out = self.err = ""

    def run(self, *argv: str) -> int:
        self._capsys.readouterr()
        exit_code = run([*argv, "-cfg", str(self.config_path)])
        self.out, self.err = self._capsys.readouterr()
        return exit_code


@pytest.fixture
def cli(dns_setup: ProviderSetup, tmp_path: Path, capsys: OutputCapture) -> CliRunner:
    return CliRunner(dns_setup, tmp_path, capsys)


class FakeTerminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def set_stdin(text: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", FakeTerminal(text))


def marker_token(dns_setup: ProviderSetup) -> FencingToken:
    (text,) = dns_setup.markers()
    return marker.parse_marker(text)


@pytest.mark.smoke
def test_adopt_requires_the_current_owner_in_from(cli: CliRunner) -> None:
    dns_setup = cli.dns_setup
    dns_setup.set_marker(FOREIGN_MARKER)
    foreign_records, zone_version = dns_setup.foreign(), dns_setup.version()
    assert cli.run("adopt", ZONE) == 1
    assert "has owner id 'them', epoch 1700000000, term 3" in cli.out
    assert "without a terminal: use --from OWNER; nothing was changed" in cli.err
    assert cli.run("adopt", ZONE, "--from", "someone") == 1
    assert "'someone' is not the zone's current owner id; nothing was changed" in cli.err
    assert dns_setup.version() == zone_version
    assert cli.run("adopt", ZONE, "--from=them") == 0
    assert "example.org now belongs to owner id 'tests'." in cli.out
    assert marker_token(dns_setup)[:3] == ("tests", 0, 0)
    assert dns_setup.foreign() == foreign_records
    assert cli.run("adopt", ZONE) == 0
    assert "example.org already belongs to this configuration's owner id" in cli.out


def test_adopt_prompts_for_the_owner_at_a_terminal(
    cli: CliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli.dns_setup.set_marker(FOREIGN_MARKER)
    set_stdin("then\n", monkeypatch)
    assert cli.run("adopt", ZONE) == 1
    set_stdin("", monkeypatch)
    assert cli.run("adopt", ZONE) == 1
    assert "aborted; nothing was changed" in cli.err
    assert cli.dns_setup.markers() == [FOREIGN_MARKER]
    set_stdin("them\n", monkeypatch)
    assert cli.run("adopt", ZONE) == 0
    assert marker_token(cli.dns_setup).owner_id == "tests"


def test_zone_without_a_marker_needs_no_adoption(cli: CliRunner) -> None:
    assert cli.run("adopt", ZONE) == 0
    assert "has no ownership marker, so there is nothing to adopt" in cli.out
    assert cli.dns_setup.markers() == []


@pytest.mark.smoke
def test_fence_reset_removes_the_marker_only_after_confirmation(
    cli: CliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    dns_setup = cli.dns_setup
    dns_setup.set_marker(OWN_MARKER)
    foreign_records, zone_version = dns_setup.foreign(), dns_setup.version()
    assert cli.run("fence", "reset", ZONE) == 1
    assert "has owner id 'tests'" in cli.out
    assert "Make sure that only the intended installation is running" in cli.out
    assert "use --yes; nothing was changed" in cli.err
    set_stdin("example.com\n", monkeypatch)
    assert cli.run("fence", "reset", ZONE) == 1
    assert dns_setup.version() == zone_version
    set_stdin("Example.org.\n", monkeypatch)
    assert cli.run("fence", "reset", "Example.ORG.") == 0
    assert "Removed the ownership marker of example.org." in cli.out
    assert dns_setup.markers() == []
    assert dns_setup.foreign() == foreign_records
    assert cli.run("fence", "reset", ZONE, "--yes") == 0
    assert "has no ownership marker: there is nothing to reset" in cli.out


def test_invalid_marker_can_be_reset_but_not_adopted(cli: CliRunner) -> None:
    cli.dns_setup.set_marker("hands off")
    assert cli.run("adopt", ZONE, "--from", "them") == 1
    assert "'dnslb fence reset example.org --config FILE'" in cli.err
    assert cli.run("fence", "reset", ZONE, "--yes") == 0
    assert "'hands off'" in cli.out
    assert cli.dns_setup.markers() == []


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["adopt"], "expected one zone, found nothing\nusage: dnslb adopt ZONE"),
        (["adopt", ZONE, "other"], "expected one zone, found 'other'"),
        (["adopt", ZONE, "--all"], "give either a zone or --all, not both"),
        (["adopt", "--all"], "no load balancer is configured"),
        (["adopt", "a..b"], "'a..b' is not a valid DNS name"),
        (
            ["adopt", "www.example.org"],
            "(that name is part of the zone example.org)",
        ),
        (["adopt", "example.com"], "the provider has no zone example.com; nothing"),
        (["adopt", ZONE, "--form", "x"], "unknown flag '--form'; did you mean --from?"),
        (["fence"], "subcommand of 'dnslb fence'\nusage: dnslb fence reset ZONE"),
        (["fence", "rest", ZONE], "unknown or missing subcommand"),
        (["fence", "reset", "example.com", "--yes"], "the provider has no zone example.com"),
    ],
)
def test_invalid_input_gives_one_error_and_changes_nothing(
    cli: CliRunner, argv: list[str], message: str
) -> None:
    zone_version = cli.dns_setup.version()
    assert cli.run(*argv) == 1
    assert message in cli.err
    assert cli.err.replace("\nusage: ", "").count("\n") == 1
    assert cli.dns_setup.version() == zone_version


def test_commands_fail_for_a_provider_without_ownership_markers(
    start_named: StartNamed, tmp_path: Path, capsys: OutputCapture
) -> None:
    cli = CliRunner(BindSetup(tmp_path, start_named, UPDATE_POLICY), tmp_path, capsys)
    assert cli.run("adopt", ZONE, "-bind-ownership=off") == 1
    assert "provider bind uses no ownership marker with --bind-ownership off" in cli.err
    file_provider_flags = ["-provider=file", f"-file-dir={tmp_path}"]
    assert cli.run("fence", "reset", ZONE, *file_provider_flags) == 1
    assert "provider file uses no ownership marker, so there is no marker" in cli.err


ZONES = (ZONE, "example.net", "example.com")


@pytest.fixture
def multi_zone_cli(start_named: StartNamed, tmp_path: Path, capsys: OutputCapture) -> CliRunner:
    """Three zones, each with a configured name, and a name that has none."""
    other_zones = [NamedZone(zone) for zone in ZONES[1:]]
    dns_setup = BindSetup(
        tmp_path, lambda zone, place: start_named(zone, *other_zones, place=place)
    )
    cli = CliRunner(dns_setup, tmp_path, capsys)
    lb_lines = [
        f'"{host}.{zone}" = ["tcp://192.0.2.1:80"]\n' for zone in ZONES for host in ("www", "api")
    ]
    cli.config_path.write_text(f"{cli.config_path.read_text()}[lb]\n{''.join(lb_lines)}")
    return cli


def set_markers(cli: CliRunner, **markers_by_label: str | None) -> dict[str, str | None]:
    """Set the markers of zones by their last label, and return the current markers."""
    assert isinstance(cli.dns_setup, BindSetup)
    named, current_markers = cli.dns_setup.named, dict[str, str | None]()
    for zone in ZONES:
        label = zone.rpartition(".")[2]
        if label in markers_by_label:
            text = markers_by_label[label]

            def replace_marker(update: Any, zone: str = zone, text: str | None = text) -> None:
                update.delete(f"_dnslb.{zone}.", "TXT")
                if text is not None:
                    update.add(f"_dnslb.{zone}.", 60, "TXT", f'"{text}"')

            named.change(zone, replace_marker)
        marker_lines = [line for line in named.records(zone) if line.startswith("_dnslb.")]
        current_markers[label] = (
            marker_lines[0].partition('"')[2].rstrip('"') if marker_lines else None
        )
    return current_markers


def test_all_zones_of_one_owner_are_adopted_at_once(multi_zone_cli: CliRunner) -> None:
    third_marker = FOREIGN_MARKER.replace("them", "others")
    markers = set_markers(multi_zone_cli, org=FOREIGN_MARKER, net=FOREIGN_MARKER, com=third_marker)
    assert multi_zone_cli.run("adopt", "--all") == 1
    assert "Owner id 'them' holds 2 zones: example.net, example.org" in multi_zone_cli.out
    assert "use --from OWNER; nothing was changed" in multi_zone_cli.err
    assert set_markers(multi_zone_cli) == markers
    assert multi_zone_cli.run("adopt", "--all", "--from", "them") == 1
    assert "Zones that still belong to other owner ids: 1." in multi_zone_cli.out
    assert multi_zone_cli.run("adopt", "--all", "--from", "others") == 0
    assert {str(text).split()[1] for text in set_markers(multi_zone_cli).values()} == {
        "owner=tests"
    }
    assert multi_zone_cli.run("adopt", "--all") == 0
    assert "No zone belongs to another owner id (3 zones checked)." in multi_zone_cli.out


def test_fence_reset_all_removes_only_our_markers(
    multi_zone_cli: CliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    markers = set_markers(multi_zone_cli, org=OWN_MARKER, net=FOREIGN_MARKER, com=OWN_MARKER)
    set_stdin("3\n", monkeypatch)
    assert multi_zone_cli.run("fence", "reset", "--all") == 1
    assert "you typed '3' instead of 2; nothing was changed" in multi_zone_cli.err
    assert set_markers(multi_zone_cli) == markers
    set_stdin("2\n", monkeypatch)
    assert multi_zone_cli.run("fence", "reset", "--all") == 0
    assert set_markers(multi_zone_cli) == {"org": None, "net": FOREIGN_MARKER, "com": None}
    assert multi_zone_cli.run("fence", "reset", "--all", "--yes") == 0
    assert "there is nothing to reset" in multi_zone_cli.out


def add_journal(cli: CliRunner, state_dir: Path) -> None:
    """Configure a state directory whose journal shows that `ZONE` had load balancers."""
    shutil.copytree(ROOT / "tests/journal/stored/0.5.0", state_dir / "journal")
    cli.config_path.write_text(f'state-dir = "{state_dir}"\n{cli.config_path.read_text()}')


def test_fence_reset_all_finds_the_zones_of_removed_names(cli: CliRunner, tmp_path: Path) -> None:
    add_journal(cli, tmp_path / "state")
    cli.dns_setup.set_marker(FOREIGN_MARKER)
    assert cli.run("fence", "reset", "--all", "--yes") == 0
    assert cli.dns_setup.markers() == [FOREIGN_MARKER]
    cli.dns_setup.set_marker(OWN_MARKER)
    assert cli.run("fence", "reset", "--all") == 1
    assert cli.dns_setup.markers() == [OWN_MARKER]
    assert cli.run("fence", "reset", "--all", "--yes") == 0
    assert "using the journal's zones: example.org." in cli.out
    assert cli.dns_setup.markers() == []


def test_fence_reset_all_resets_a_former_zone_at_each_provider(
    start_named: StartNamed, tmp_path: Path, capsys: OutputCapture
) -> None:
    setups = {name: BindSetup(tmp_path, start_named) for name in ("inside", "outside")}
    cli = CliRunner(setups["inside"], tmp_path, capsys)
    config_text = 'election = "singleton"\nowner-id = "tests"\n'
    for name, setup in setups.items():
        setup.set_marker(OWN_MARKER)
        config_text += f'[provider.{name}]\ntype = "bind"\nbind-key-file = "{setup.key_file}"\n'
        config_text += 'bind-server = "{}:{}"\n'.format(*setup.named.address)
    cli.config_path.write_text(config_text)
    add_journal(cli, tmp_path / "state")
    assert cli.run("fence", "reset", "--all", "--yes") == 0
    assert [setup.markers() for setup in setups.values()] == [[], []]


def test_fence_reset_all_fails_if_no_zone_is_known(cli: CliRunner, tmp_path: Path) -> None:
    cli.dns_setup.set_marker(OWN_MARKER)
    assert cli.run("fence", "reset", "--all", "--yes", f"--state-dir={tmp_path / 'missing'}") == 1
    assert "run the command once for each zone" in cli.err
    assert cli.dns_setup.markers() == [OWN_MARKER]


def test_unreadable_zone_does_not_block_resetting_the_others(multi_zone_cli: CliRunner) -> None:
    set_markers(multi_zone_cli, org="hands off", net=OWN_MARKER)
    multi_zone_cli.config_path.write_text(
        f'{multi_zone_cli.config_path.read_text()}"www.example.edu" = ["tcp://192.0.2.1:80"]\n'
    )
    assert multi_zone_cli.run("fence", "reset", "--all", "--yes") == 1
    assert "www.example.edu: the provider has no zone that contains this name" in multi_zone_cli.out
    assert "'dnslb fence reset example.org --config FILE'" in multi_zone_cli.out
    assert set_markers(multi_zone_cli) == {"org": "hands off", "net": None, "com": None}


@pytest.mark.parametrize("command", [("adopt",), ("fence", "reset")])
def test_unread_zones_are_not_reported_as_needing_no_change(
    multi_zone_cli: CliRunner, command: tuple[str, ...]
) -> None:
    multi_zone_cli.config_path.write_text(
        f'{multi_zone_cli.config_path.read_text()}"www.example.edu" = ["tcp://192.0.2.1:80"]\n'
    )
    assert multi_zone_cli.run(*command, "--all") == 1
    assert "No zone" not in multi_zone_cli.out
    assert "not all markers could be read, so nothing was changed" in multi_zone_cli.err


def test_help_prints_usage(capsys: OutputCapture) -> None:
    for argv in (["adopt", "-h"], ["fence", "--help"], ["fence", "reset", "-help"]):
        assert run(argv) == 0
        assert capsys.readouterr().out.startswith("usage: dnslb ")
