"""The exec provider's contract with its command, and the hosts file example."""

import os
import shlex
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock, Mock, patch

import pytest
import trio

from dnslb.cli.check import main as check
from dnslb.config.config import Config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.daemon.publish import verification
from dnslb.daemon.publish.verification import make_dns_clients, make_verifier
from dnslb.errors import (
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import PartlyWritten, RRsetKey
from dnslb.net.clock import Clock
from dnslb.providers.exec import command as command_module, provider as provider_module
from dnslb.providers.exec.command import DnsCommand
from dnslb.providers.exec.provider import ExecProvider
from dnslb.verify import servers
from dnslb.verify.dns_query import NameServer
from tests.config.loading import MINIMAL_ARGV, ConfigLoader
from tests.conformance.provider import (
    API,
    MANAGED_NAMES,
    NEW_NAME,
    TOKEN,
    WWW,
    ZONE,
    address_rrset,
    write_rrsets,
)

HOSTS_SCRIPT = Path(__file__).parents[3] / "docs/deploy/exec/hosts"
SETTINGS = 'provider = "exec"\nowner-id = "x"\nexec-command = "x"\nexec-zones = ["example.org"]\n'
ONLY_WWW = frozenset({WWW})


def shell_command(script: str) -> str:
    return shlex.join(["sh", "-c", script, "script"])


def make_script_provider(script: str, *, uses_marker: bool = False) -> ExecProvider:
    return ExecProvider(
        DnsCommand(shell_command(script)), [ZONE], TOKEN.owner_id, uses_marker=uses_marker
    )


def make_provider_with_output(text: str) -> ExecProvider:
    return make_script_provider(f"printf %s {shlex.quote(text)}")


def make_hosts_file_provider(
    hosts_file: Path, *, uses_marker: bool = False, preamble: str = ""
) -> ExecProvider:
    return make_script_provider(
        f'{preamble}\nexec {HOSTS_SCRIPT} {hosts_file} "$@"', uses_marker=uses_marker
    )


# ------------------------------------------------------------------------------------------- get


async def test_output_of_dig_is_accepted_and_other_names_are_ignored() -> None:
    text = f"\nWWW.Example.org.\t60\tIN\tAAAA\t2001:DB8:0::1\r\n{API} 60 A 192.0.2.9\n"
    reading = await make_provider_with_output(text).read(ZONE, ONLY_WWW)
    assert list(reading.rrsets.values()) == [address_rrset(WWW, "2001:db8::1")]


@pytest.mark.parametrize(
    "line",
    [
        "Error: rate limit exceeded",
        "www 60 A 192.0.2.1",
        f"{WWW} A 192.0.2.1",
        f"{WWW} 60 A",
        f"{WWW} 60 IN A",
        f"{WWW} 60 192.0.2.1 A",
        f"{WWW} 60 A 192.0.2.1 192.0.2.2",
        f"{WWW} 60 A 2001:db8::1",
        f"{WWW} -1 A 192.0.2.1",
    ],
)
async def test_malformed_line_fails_the_whole_read(line: str) -> None:
    with pytest.raises(ProviderRefusal, match=r"'get example\.org': line 2 is '.*'; expected"):
        await make_provider_with_output(f"{WWW} 60 A 192.0.2.9\n{line}\n").read(ZONE, ONLY_WWW)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo no route >&2; exit 3", "exited with 3: no route$"),
        ("echo HTTP 403 BAD token; exit 3", "exited with 3: HTTP 403 BAD token$"),
        ("sleep 600 & exit 3", "exited with 3$"),
        ("kill -9 $$", "was killed by signal 9$"),
        ("head -c 5000000 /dev/zero", "printed more than 4 MiB"),
    ],
)
async def test_failed_get_is_an_error_despite_its_output(script: str, message: str) -> None:
    with pytest.raises(ProviderTemporary, match=message):
        await make_script_provider(f"echo {WWW} 60 A 192.0.2.1; {script}").read(ZONE, ONLY_WWW)


async def test_hung_command_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command_module, "CALL_S_MAX", 0.05)
    with pytest.raises(ProviderTemporary, match=r"did not finish within 0\.05 s"):
        await make_script_provider("sleep 60").read(ZONE, ONLY_WWW)


async def test_get_fails_if_a_child_keeps_its_output_open() -> None:
    """The child could still print records, so the read is incomplete."""
    command = DnsCommand(shell_command("sleep 600 & exit 0"))
    for limit_s in (0.2, 10.0):  # On a busy machine, the shell may need the longer one to exit.
        with patch.object(command_module, "CALL_S_MAX", limit_s):
            if (command_result := await command.run(["get"])).is_output_left_open:
                break
    error = command.failure(ProviderTemporary, "get", command_result)
    assert command_result.exit_code is None
    assert "exited with 0, but a child process kept its output open" in str(error)


async def test_get_waits_for_the_output_of_its_children() -> None:
    reading = await make_script_provider(f"(sleep 0.3; echo {WWW} 60 A 192.0.2.1) &").read(
        ZONE, ONLY_WWW
    )
    assert list(reading.rrsets.values()) == [address_rrset(WWW, "192.0.2.1")]


async def test_missing_program_is_a_refusal() -> None:
    with pytest.raises(
        ProviderRefusal, match="exec-command '/no/such' cannot be run: no such file"
    ):
        await ExecProvider(DnsCommand("/no/such x"), [ZONE], "x").read(ZONE, ONLY_WWW)


async def test_wildcard_that_a_new_name_would_mask_is_reported() -> None:
    reading = await make_provider_with_output(f"*.{ZONE} 60 MX 10 mail.{ZONE}.\n").read(
        ZONE, ONLY_WWW
    )
    assert reading.wildcards[WWW].rtypes == ("MX",)


async def test_many_names_are_read_in_several_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(provider_module, "NAMES_PER_CALL_MAX", 2)
    script = 'shift 2; [ $# -le 2 ] || exit 1; for name; do echo "$name 60 A 192.0.2.1"; done'
    assert {
        key.name for key in (await make_script_provider(script).read(ZONE, MANAGED_NAMES)).rrsets
    } == MANAGED_NAMES


# ------------------------------------------------------------------------------------------- set


@pytest.mark.slow
async def test_arguments_are_exact_and_deletions_come_last(tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text(f"192.0.2.1 {WWW}\n")
    provider = make_hosts_file_provider(
        tmp_path / "hosts", preamble=f'IFS=,; echo "$*" >>{tmp_path}/calls'
    )
    new_rrset = address_rrset(WWW, "2001:db8::1", "2001:db8::2", ttl=5)
    await write_rrsets(provider, {RRsetKey(WWW, "A"): None, new_rrset.key: new_rrset}, ONLY_WWW)
    assert list(dict.fromkeys((tmp_path / "calls").read_text().splitlines())) == [
        f"get,{ZONE},*.{ZONE},{WWW}",
        f"set,{ZONE},{WWW},AAAA,5,2001:db8::1,2001:db8::2",
        f"set,{ZONE},{WWW},A,0",
    ]


@pytest.mark.slow
async def test_rejected_name_keeps_its_records_and_other_names_are_written(tmp_path: Path) -> None:
    hosts_file = tmp_path / "hosts"
    hosts_file.write_text(f"192.0.2.1 {WWW}\n")
    provider = make_hosts_file_provider(
        hosts_file, preamble='[ "$1 $4" != "set AAAA" ] || { echo no IPv6 >&2; exit 1; }'
    )
    ipv6_rrset, other_rrset = (
        address_rrset(WWW, "2001:db8::1"),
        address_rrset(NEW_NAME, "192.0.2.30"),
    )
    desired_by_key = {
        RRsetKey(WWW, "A"): None,
        ipv6_rrset.key: ipv6_rrset,
        other_rrset.key: other_rrset,
    }
    with pytest.raises(OutcomeUnknown, match=f"'set {ZONE} {WWW} AAAA' exited with 1: no IPv6"):
        await write_rrsets(provider, desired_by_key, MANAGED_NAMES)
    assert hosts_file.read_text() == f"192.0.2.1 {WWW}\n192.0.2.30 {NEW_NAME} # 60\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo bad token; exit 1", "exited with 1: bad token$"),
        ("echo bad token; echo warning >&2; exit 1", "exited with 1: warning; bad token$"),
        ("echo REFUSED >&2", "exited with 0, but 'get' does not return the change: REFUSED$"),
        ("echo REFUSED", "exited with 0, but 'get' does not return the change: REFUSED$"),
        ("true", "exited with 0, but 'get' does not return the change$"),
    ],
)
async def test_failed_set_is_quoted(tmp_path: Path, script: str, message: str) -> None:
    """The other name is written, which must not look like the work of another writer."""
    preamble = f'if [ "$1 $3" = "set {WWW}" ]; then {script}; exit; fi; [ $1 = get ] || echo done'
    desired_by_key = {
        record_set.key: record_set
        for record_set in (address_rrset(NEW_NAME, "192.0.2.30"), address_rrset(WWW, "192.0.2.1"))
    }
    with pytest.raises(OutcomeUnknown, match=f"'set {ZONE} {WWW} A' {message}"):
        await write_rrsets(
            make_hosts_file_provider(tmp_path / "hosts", preamble=preamble),
            desired_by_key,
            MANAGED_NAMES,
        )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fails_if", "error_type", "ttls"),
    [
        ("[ $5 -lt 300 ]", ProviderRefusal, "60 3600 60"),
        ("true", OutcomeUnknown, "60 3600"),
        ("[ $(wc -l <$calls) = 1 ]", None, "60 3600 60"),
    ],
    ids=["minimum TTL", "outage", "one failure"],
)
async def test_ttl_counts_as_refused_only_if_the_old_one_is_accepted_between_two_failures(
    tmp_path: Path, fails_if: str, error_type: type[ProviderError] | None, ttls: str
) -> None:
    hosts_file, calls_file = tmp_path / "hosts", tmp_path / "calls"
    hosts_file.write_text(f"192.0.2.1 {WWW} # 3600\n")
    preamble = (
        f"calls={calls_file}; if [ $1 = set ]; then echo $5 >>$calls; {fails_if} && exit 1; fi"
    )
    provider = make_hosts_file_provider(hosts_file, preamble=preamble)
    rrset = address_rrset(WWW, "192.0.2.1", ttl=60)
    if error_type is None:
        await write_rrsets(provider, {rrset.key: rrset}, ONLY_WWW)
    else:
        with pytest.raises(PartlyWritten) as caught:
            await write_rrsets(provider, {rrset.key: rrset}, ONLY_WWW)
        assert type(caught.value.errors_by_key[rrset.key]) is error_type
    assert calls_file.read_text().split() == ttls.split()
    assert hosts_file.read_text() == f"192.0.2.1 {WWW} # {3600 if error_type else 60}\n"


@pytest.mark.slow
async def test_value_of_another_writer_in_the_read_back_is_a_conflict(tmp_path: Path) -> None:
    provider = make_hosts_file_provider(
        tmp_path / "hosts", preamble='[ "$1" = get ] || set -- "$@" 192.0.2.200'
    )
    new_rrset = address_rrset(WWW, "192.0.2.1")
    with pytest.raises(ProviderConflict, match="another writer"):
        await write_rrsets(provider, {new_rrset.key: new_rrset}, MANAGED_NAMES)


@pytest.mark.slow
def test_server_that_a_set_starts_keeps_its_output_after_dnslb_has_exited(tmp_path: Path) -> None:
    """``dnslb check provider --canary`` exits right after its last ``set``."""
    os.mkfifo(start_fifo := tmp_path / "go")
    os.mkfifo(done_fifo := tmp_path / "done")
    flood_command = "head -c 1000000 /dev/zero"  # more than a pipe holds
    server_script = (
        f"(read _ <{start_fifo}; {flood_command} && {flood_command} >&2; echo $? >{done_fifo}) &"
    )
    python_script = """if True:
        import sys, trio
        from dnslb.providers.exec.command import DnsCommand
        sys.exit(trio.run(DnsCommand(sys.argv[1]).run, ["set"]).exit_code != 0)"""
    subprocess.run([sys.executable, "-c", python_script, shell_command(server_script)], check=True)
    start_fifo.write_text("\n")
    assert done_fifo.read_text() == "0\n"


async def test_argument_that_looks_like_an_option_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ProviderRefusal, match="'-rf' for an option"):
        await DnsCommand(shell_command(f"touch {tmp_path}/ran")).run(["set", ZONE, "-rf"])
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize("exit_code", [0, 1], ids=["dropped", "rejected"])
async def test_marker_that_cannot_be_stored_names_the_setting(exit_code: int) -> None:
    fence = make_script_provider(f'[ "$1" = get ] || exit {exit_code}', uses_marker=True).fence
    assert fence is not None
    with pytest.raises(ProviderError, match='exec-ownership = "off"'):
        await fence.take(ZONE, TOKEN)


async def test_cancellation_kills_the_command_and_its_children(tmp_path: Path) -> None:
    """The write gate cancels a write when the lease is lost."""
    os.mkfifo(fifo := tmp_path / "fifo")
    # The child holds the only other end, so the end of this stream shows that it is gone.
    read_fd = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)
    command = DnsCommand(shell_command(f"(echo started >&3; sleep 600) 3>{fifo} & wait"))
    async with trio.lowlevel.FdStream(read_fd) as stream:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(command.run, ["set"])
            await trio.lowlevel.wait_readable(read_fd)
            assert await stream.receive_some() == b"started\n"
            nursery.cancel_scope.cancel()
        assert await stream.receive_some() == b""


async def test_failed_command_leaves_no_child_that_could_write_later(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "fifo")
    async with trio.lowlevel.FdStream(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)) as stream:
        script = f"exec 3>{fifo}; (sleep 3; echo late >&3) >&- 2>&- & exit 1"
        assert (await DnsCommand(shell_command(script)).run(["set"])).exit_code == 1
        assert await stream.receive_some() == b""


async def test_command_that_cannot_be_killed_is_not_reported_as_never_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """That happens to a command that changes its user, as ``sudo`` does."""
    monkeypatch.setattr(command_module, "CALL_S_MAX", 0.01)
    monkeypatch.setattr(os, "killpg", Mock(side_effect=PermissionError(1, "not permitted")))
    with pytest.raises(ProviderTemporary, match=r"did not finish within 0\.01 s$"):
        await make_script_provider("sleep 0.5; exit 1").read(ZONE, ONLY_WWW)


# ---------------------------------------------------------------------- environment and secrets


async def read_error_message(config: Config) -> str:
    provider = make_provider_bundle(config, Clock()).provider
    with pytest.raises(ProviderError) as exc_info:
        await provider.read(ZONE, ONLY_WWW)
    return str(exc_info.value)


async def test_only_named_variables_are_passed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NAMED", "yes")
    monkeypatch.setenv("OTHER", "no")
    command_result = await DnsCommand("env", ["NAMED"]).run([])
    variable_names = {line.partition(b"=")[0] for line in command_result.stdout.splitlines()}
    assert variable_names - {b"PATH", b"HOME", b"LANG", b"LC_ALL", b"TZ"} == {b"NAMED"}
    monkeypatch.delenv("NAMED")
    with pytest.raises(ProviderRefusal, match="exec-environment lists NAMED"):
        await DnsCommand("env", ["NAMED"]).run([])


@pytest.mark.parametrize(
    "script",
    [
        'echo "bad token $TOKEN" >&2; exit 1',
        'echo "bad token $TOKEN"',
        'printf "%190s$TOKEN" x | tr " " x',
        'printf "$TOKEN%190s" x | tr " " x >&2; exit 1',
        'printf "$TOKEN%4085s" "" >&2; exit 1',
        'echo "bad token $TOKEN"; exit 1',
        'printf "$TOKEN%4085s" ""; exit 1',
    ],
    ids=["stderr", "stdout", "cut line", "cut message", "cut buffer", "failure", "cut failure"],
)
async def test_errors_contain_no_part_of_a_passed_secret(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch, script: str
) -> None:
    monkeypatch.setenv("TOKEN", "QZJQZJQZJ-QZJQZJQZJ")
    argv = [*MINIMAL_ARGV, "--exec-command", shell_command(script), "--exec-environment", "TOKEN"]
    assert "QZJ" not in await read_error_message(loader.load(SETTINGS, argv))


async def test_output_of_an_ineffective_set_is_masked() -> None:
    command = DnsCommand(
        shell_command('[ "$1" = get ] || echo bad key QZJQZJ'), (), lambda: ["QZJQZJ"]
    )
    fence = ExecProvider(command, [ZONE], TOKEN.owner_id).fence
    assert fence is not None
    with pytest.raises(OutcomeUnknown, match=r"the change: bad key \*\*\*; if the server cannot"):
        await fence.take(ZONE, TOKEN)


async def test_errors_contain_no_secret_of_another_provider(loader: ConfigLoader) -> None:
    config = loader.load(f"""owner-id = "x"
        [provider.a]
        type = "exec"
        zones = ["{ZONE}"]
        exec-zones = ["{ZONE}"]
        exec-command = "echo not-a-real-key"
        [provider.b]
        type = "powerdns"
        powerdns-key = "not-a-real-key"
        """)
    assert "'*** get " in await read_error_message(config.providers[0])


# --------------------------------------------------------------------------------- configuration


@pytest.fixture
def loader(tmp_path: Path) -> ConfigLoader:
    return ConfigLoader(tmp_path)


def test_cluster_must_confirm_that_members_reach_the_same_data(loader: ConfigLoader) -> None:
    argv = ["--election", "k8s", "--k8s-lock-namespace", "dns", "--instance-id", "one"]
    (problem,) = loader.problems(SETTINGS, argv)
    assert "reach the same DNS data with exec-command; set exec-shared" in problem
    assert loader.problems(f"{SETTINGS}exec-shared = true", argv) == []


@pytest.mark.parametrize(
    ("text", "mode", "reason"),
    [
        (None, 0, "no such file"),
        ("#!/bin/sh\n", 0o644, "permission denied"),
        ("#!/no/python -u\n", 0o755, "its interpreter '/no/python': no such file"),
        ("#!/usr/bin/env no-python\n", 0o755, "its interpreter 'no-python': not found in PATH"),
        ("#!/usr/bin/env -S no-sh -e\n", 0o755, "its interpreter 'no-sh': not found in PATH"),
        ("#!/bin/sh\r\n", 0o755, "its first line ends in CRLF"),
        ("#!/usr/bin/env sh\r\n", 0o755, "its first line ends in CRLF"),
        ("echo\n", 0o755, "it does not start with #!"),
    ],
)
def test_check_names_why_the_command_cannot_be_run(
    loader: ConfigLoader,
    capsys: pytest.CaptureFixture[str],
    text: str | None,
    mode: int,
    reason: str,
) -> None:
    script_path = loader.directory / "script"
    if text is not None:
        script_path.write_bytes(text.encode())
        script_path.chmod(mode)
    loader.file.write_text(SETTINGS.replace('command = "x"', f'command = "{script_path} argument"'))
    argv = [*MINIMAL_ARGV, "--config", str(loader.file), "--state-dir", str(loader.directory)]
    check.run([*argv, "--control-socket", str(loader.directory / "s"), "--offline"], {})
    assert f"exec-command: '{script_path}' cannot be run: {reason}" in capsys.readouterr().err


@pytest.mark.parametrize(
    "command", ["sh -c x", str(HOSTS_SCRIPT), str(HOSTS_SCRIPT.with_name("lexicon"))]
)
def test_command_that_can_be_run_gets_no_warning(loader: ConfigLoader, command: str) -> None:
    warnings = loader.warnings(SETTINGS, [*MINIMAL_ARGV, "--exec-command", command])
    assert not [warning for warning in warnings if "cannot be run" in warning]


def test_empty_list_of_zones_is_an_error(loader: ConfigLoader) -> None:
    (problem,) = loader.problems(SETTINGS.replace('"example.org"', ""))
    assert "exec-zones" in problem


# ----------------------------------------------------------------------------- the hosts example


@pytest.mark.slow
async def test_hosts_example_changes_only_its_own_lines(tmp_path: Path) -> None:
    hosts_file = tmp_path / "hosts"
    other_lines = f"# {WWW} is ours\n198.51.100.1 nas nas.{ZONE}\n2001:db8::1 {WWW} # 30\n"
    hosts_file.write_text(f"192.0.2.1 {WWW.upper()}\n{other_lines}")
    new_rrset = address_rrset(WWW, "192.0.2.2", ttl=5)
    await write_rrsets(
        make_hosts_file_provider(hosts_file), {new_rrset.key: new_rrset}, MANAGED_NAMES
    )
    assert hosts_file.read_text() == f"{other_lines}192.0.2.2 {WWW} # 5\n"
    assert os.listdir(tmp_path) == ["hosts"]


@pytest.mark.slow
@pytest.mark.parametrize("line_suffix", ["#note", ".", "\r", "\t# 5 s"])
async def test_hosts_example_withdraws_an_address_from_a_line_of_the_operator(
    tmp_path: Path, line_suffix: str
) -> None:
    hosts_file = tmp_path / "hosts"
    hosts_file.write_bytes(f"192.0.2.1 {WWW}{line_suffix}\n".encode())
    new_rrset = address_rrset(WWW, "192.0.2.2")
    reading = await make_hosts_file_provider(hosts_file).read(ZONE, MANAGED_NAMES)
    assert reading.rrsets == {new_rrset.key: address_rrset(WWW, "192.0.2.1", ttl=86400)}
    await write_rrsets(
        make_hosts_file_provider(hosts_file), {new_rrset.key: new_rrset}, MANAGED_NAMES
    )
    assert hosts_file.read_text() == f"192.0.2.2 {WWW} # 60\n"


async def test_hosts_example_does_not_delete_a_line_that_has_other_names(tmp_path: Path) -> None:
    """Such a line may be added between dnslb's read and its write."""
    (hosts_file := tmp_path / "hosts").write_text(line := f"192.0.2.1 {WWW} nas\n")
    command_result = await DnsCommand(f"{HOSTS_SCRIPT} {hosts_file}").run(
        ["set", ZONE, WWW, "A", "0"]
    )
    assert (command_result.exit_code, hosts_file.read_text()) == (1, line)
    assert b"must be alone on its line" in command_result.stderr


async def test_hosts_example_reports_setup_errors_on_read(tmp_path: Path) -> None:
    hosts_file = tmp_path / "hosts"
    assert (await make_hosts_file_provider(hosts_file).read(ZONE, MANAGED_NAMES)).rrsets == {}
    with pytest.raises(ProviderError, match='exec-ownership = "off"'):
        await make_hosts_file_provider(hosts_file, uses_marker=True).read(ZONE, MANAGED_NAMES)
    with pytest.raises(ProviderError, match="does not exist"):
        await make_hosts_file_provider(tmp_path / "no" / "hosts").read(ZONE, MANAGED_NAMES)
    hosts_file.write_text(f"192.0.2.1 nas {WWW}\n")
    with pytest.raises(ProviderError, match="must be alone on its line"):
        await make_hosts_file_provider(hosts_file).read(ZONE, MANAGED_NAMES)


@pytest.mark.parametrize(
    ("setting", "is_guess"), [("", True), ('verify-servers = "authoritative"', False)]
)
async def test_changes_are_verified_at_the_servers_in_the_ns_records(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch, setting: str, is_guess: bool
) -> None:
    monkeypatch.setattr(servers, "resolve_name_servers", AsyncMock(return_value=("ns.example",)))
    monkeypatch.setattr(verification, "resolve_addresses", AsyncMock(return_value=("127.0.0.9",)))
    config = loader.load(SETTINGS + setting)
    bundle = make_provider_bundle(config, Clock())
    assert make_verifier(config, bundle, Clock(), lambda zone: ()) is not None
    _, finder = make_dns_clients(config, bundle)
    server = NameServer("127.0.0.9", 53, "ns.example", detected=is_guess)
    assert (await finder.find(ZONE)).servers == (server,)
