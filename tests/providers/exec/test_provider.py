"""The exec provider's contract with its command, and the hosts file example."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from dnslb.config.config import Config
from dnslb.daemon.factory import make_provider_bundle
from dnslb.errors import OutcomeUnknown, ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import RRsetKey
from dnslb.net.clock import Clock
from dnslb.providers.exec import command as command_module, provider as provider_module
from dnslb.providers.exec.command import DnsCommand
from dnslb.providers.exec.provider import ExecProvider
from tests.config.loading import MINIMAL, Loader
from tests.conformance.provider import API, NAMES, NEW, TOKEN, WWW, ZONE, rrset, write

HOSTS = Path(__file__).parents[3] / "docs/deploy/exec/hosts"
SETTINGS = 'provider = "exec"\nowner-id = "x"\nexec-command = "x"\nexec-zones = ["example.org"]\n'
ONLY_WWW = frozenset({WWW})


def shell(script: str) -> str:
    return shlex.join(["sh", "-c", script, "script"])


def running(script: str, *, ownership: bool = False) -> ExecProvider:
    return ExecProvider(DnsCommand(shell(script)), [ZONE], TOKEN.owner_id, ownership=ownership)


def printing(text: str) -> ExecProvider:
    return running(f"printf %s {shlex.quote(text)}")


def hosts(file: Path, *, ownership: bool = False, before: str = "") -> ExecProvider:
    return running(f'{before}\nexec {HOSTS} {file} "$@"', ownership=ownership)


# ------------------------------------------------------------------------------------------- get


async def test_output_of_dig_is_accepted_and_other_names_are_ignored() -> None:
    text = f"\nWWW.Example.org.\t60\tIN\tAAAA\t2001:DB8:0::1\r\n{API} 60 A 192.0.2.9\n"
    reading = await printing(text).read(ZONE, ONLY_WWW)
    assert list(reading.rrsets.values()) == [rrset(WWW, "2001:db8::1")]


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
        await printing(f"{WWW} 60 A 192.0.2.9\n{line}\n").read(ZONE, ONLY_WWW)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("echo no route >&2; exit 3", "exited with 3: no route$"),
        ("kill -9 $$", "was killed by signal 9$"),
        ("head -c 5000000 /dev/zero", "printed more than 4 MiB"),
    ],
)
async def test_failed_get_is_an_error_despite_its_output(script: str, message: str) -> None:
    with pytest.raises(ProviderTemporary, match=message):
        await running(f"echo {WWW} 60 A 192.0.2.1; {script}").read(ZONE, ONLY_WWW)


async def test_hung_command_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command_module, "CALL_S_MAX", 0.05)
    with pytest.raises(ProviderTemporary, match=r"did not finish within 0\.05 s"):
        await running("sleep 60").read(ZONE, ONLY_WWW)


async def test_missing_program_is_a_refusal() -> None:
    with pytest.raises(ProviderRefusal, match="cannot run exec-command /no/such: No such file"):
        await ExecProvider(DnsCommand("/no/such x"), [ZONE], "x").read(ZONE, ONLY_WWW)


async def test_wildcard_that_a_new_name_would_mask_is_reported() -> None:
    reading = await printing(f"*.{ZONE} 60 MX 10 mail.{ZONE}.\n").read(ZONE, ONLY_WWW)
    assert reading.wildcards[WWW].rtypes == ("MX",)


async def test_many_names_are_read_in_several_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(provider_module, "NAMES_PER_CALL_MAX", 2)
    script = 'shift 2; [ $# -le 2 ] || exit 1; for name; do echo "$name 60 A 192.0.2.1"; done'
    assert {key.name for key in (await running(script).read(ZONE, NAMES)).rrsets} == NAMES


# ------------------------------------------------------------------------------------------- set


async def test_arguments_are_exact_and_deletions_come_last(tmp_path: Path) -> None:
    (tmp_path / "hosts").write_text(f"192.0.2.1 {WWW}\n")
    provider = hosts(tmp_path / "hosts", before=f'IFS=,; echo "$*" >>{tmp_path}/calls')
    new = rrset(WWW, "2001:db8::1", "2001:db8::2", ttl=5)
    await write(provider, {RRsetKey(WWW, "A"): None, new.key: new}, ONLY_WWW)
    assert list(dict.fromkeys((tmp_path / "calls").read_text().splitlines())) == [
        f"get,{ZONE},*.{ZONE},{WWW}",
        f"set,{ZONE},{WWW},AAAA,5,2001:db8::1,2001:db8::2",
        f"set,{ZONE},{WWW},A,0",
    ]


async def test_rejected_name_keeps_its_records_and_other_names_are_written(tmp_path: Path) -> None:
    file = tmp_path / "hosts"
    file.write_text(f"192.0.2.1 {WWW}\n")
    provider = hosts(file, before='[ "$1 $4" != "set AAAA" ] || { echo no IPv6 >&2; exit 1; }')
    moved, other = rrset(WWW, "2001:db8::1"), rrset(NEW, "192.0.2.30")
    wanted = {RRsetKey(WWW, "A"): None, moved.key: moved, other.key: other}
    with pytest.raises(OutcomeUnknown, match=f"'set {ZONE} {WWW} AAAA' exited with 1: no IPv6"):
        await write(provider, wanted, NAMES)
    assert file.read_text() == f"192.0.2.1 {WWW}\n192.0.2.30 {NEW} # 60\n"


async def test_argument_that_looks_like_an_option_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ProviderRefusal, match="'-rf' for an option"):
        await DnsCommand(shell(f"touch {tmp_path}/ran")).run(["set", ZONE, "-rf"])
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize("code", [0, 1], ids=["dropped", "rejected"])
async def test_marker_that_cannot_be_stored_names_the_setting(code: int) -> None:
    fence = running(f'[ "$1" = get ] || exit {code}', ownership=True).fence
    assert fence is not None
    with pytest.raises(ProviderError, match='exec-ownership = "off"'):
        await fence.take(ZONE, TOKEN)


async def test_cancellation_kills_the_command_and_its_children(tmp_path: Path) -> None:
    """The write gate cancels a write when the lease is lost."""
    os.mkfifo(fifo := tmp_path / "fifo")
    # The child holds the only other end, so the end of this stream shows that it is gone.
    reader = os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)
    command = DnsCommand(shell(f"(echo started >&3; sleep 600) 3>{fifo} & exit 0"))
    async with trio.lowlevel.FdStream(reader) as stream:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(command.run, ["set"])
            await trio.lowlevel.wait_readable(reader)
            assert await stream.receive_some() == b"started\n"
            nursery.cancel_scope.cancel()
        assert await stream.receive_some() == b""


async def test_failed_command_leaves_no_child_that_could_write_later(tmp_path: Path) -> None:
    os.mkfifo(fifo := tmp_path / "fifo")
    async with trio.lowlevel.FdStream(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)) as stream:
        script = f"exec 3>{fifo}; (sleep 3; echo late >&3) >&- 2>&- & exit 1"
        assert (await DnsCommand(shell(script)).run(["set"])).code == 1
        assert await stream.receive_some() == b""


async def test_command_that_cannot_be_killed_is_not_reported_as_never_started(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """That happens to a command that changes its user, as ``sudo`` does."""
    monkeypatch.setattr(command_module, "CALL_S_MAX", 0.01)
    monkeypatch.setattr(os, "killpg", Mock(side_effect=PermissionError(1, "not permitted")))
    with pytest.raises(ProviderTemporary, match=r"did not finish within 0\.01 s$"):
        await running("sleep 0.5; exit 1").read(ZONE, ONLY_WWW)


# ---------------------------------------------------------------------- environment and secrets


async def read_error(config: Config) -> str:
    provider = make_provider_bundle(config, Clock()).provider
    with pytest.raises(ProviderError) as raised:
        await provider.read(ZONE, ONLY_WWW)
    return str(raised.value)


async def test_only_named_variables_are_passed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NAMED", "yes")
    monkeypatch.setenv("OTHER", "no")
    ended = await DnsCommand("env", ["NAMED"]).run([])
    names = {line.partition(b"=")[0] for line in ended.stdout.splitlines()}
    assert names - {b"PATH", b"HOME", b"LANG", b"LC_ALL", b"TZ"} == {b"NAMED"}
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
    ],
    ids=["stderr", "stdout", "cut line", "cut message", "cut buffer"],
)
async def test_errors_contain_no_part_of_a_passed_secret(
    loader: Loader, monkeypatch: pytest.MonkeyPatch, script: str
) -> None:
    monkeypatch.setenv("TOKEN", "QZJQZJQZJ-QZJQZJQZJ")
    argv = [*MINIMAL, "--exec-command", shell(script), "--exec-environment", "TOKEN"]
    assert "QZJ" not in await read_error(loader.load(SETTINGS, argv))


async def test_errors_contain_no_secret_of_another_provider(loader: Loader) -> None:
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
    assert "'*** get " in await read_error(config.providers[0])


# --------------------------------------------------------------------------------- configuration


@pytest.fixture
def loader(tmp_path: Path) -> Loader:
    return Loader(tmp_path)


def test_cluster_must_confirm_that_members_reach_the_same_data(loader: Loader) -> None:
    argv = ["--election", "k8s", "--k8s-lock-namespace", "dns", "--instance-id", "one"]
    (problem,) = loader.problems(SETTINGS, argv)
    assert "reach the same DNS data with exec-command; set exec-shared" in problem
    assert loader.problems(f"{SETTINGS}exec-shared = true", argv) == []


def test_empty_list_of_zones_is_an_error(loader: Loader) -> None:
    (problem,) = loader.problems(SETTINGS.replace('"example.org"', ""))
    assert "exec-zones" in problem


# ----------------------------------------------------------------------------- the hosts example


async def test_hosts_example_changes_only_its_own_lines(tmp_path: Path) -> None:
    file = tmp_path / "hosts"
    others = f"# {WWW} is ours\n198.51.100.1 nas nas.{ZONE}\n2001:db8::1 {WWW} # 30\n"
    file.write_text(f"192.0.2.1 {WWW.upper()}\n{others}")
    new = rrset(WWW, "192.0.2.2", ttl=5)
    await write(hosts(file), {new.key: new}, NAMES)
    assert file.read_text() == f"{others}192.0.2.2 {WWW} # 5\n"
    assert os.listdir(tmp_path) == ["hosts"]


async def test_hosts_example_reports_setup_errors_on_read(tmp_path: Path) -> None:
    file = tmp_path / "hosts"
    assert (await hosts(file).read(ZONE, NAMES)).rrsets == {}
    with pytest.raises(ProviderError, match='exec-ownership = "off"'):
        await hosts(file, ownership=True).read(ZONE, NAMES)
    with pytest.raises(ProviderError, match="does not exist"):
        await hosts(tmp_path / "no" / "hosts").read(ZONE, NAMES)
    file.write_text(f"192.0.2.1 nas {WWW}\n")
    with pytest.raises(ProviderError, match="must be alone on its line"):
        await hosts(file).read(ZONE, NAMES)
