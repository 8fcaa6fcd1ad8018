"""The console connected to a remote member: TLS, a command, a redirect and a refusal."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack, aclosing
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.cli.certificates.ca import CertificateRequest
from dnslb.net.tls import TlsFiles
from dnslbctl import cli
from dnslbctl.client import Failed, RemoteClient, Unreached
from dnslbctl.connection.session import CommandSession
from dnslbctl.console.connection import DaemonConnection
from dnslbctl.tls import Credentials
from tests.dnslbctl.console.actions import fill_drain_form, submit
from tests.dnslbctl.console.driver import ConsoleDriver, run_console_async
from tests.dnslbctl.console.sample_data import BUSY_STATUS, LOG_ENTRIES, RAFT_VIEW
from tests.dnslbctl.members import FakeMember, Pki, running_members
from tests.doubles.operations import FakeOperations


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Pki:
    new_pki = Pki(tmp_path_factory.mktemp("pki"))
    new_pki.issue_member_certificate("fra-1", "127.0.0.1")
    new_pki.issue(CertificateRequest("alice", "operator", ()))
    return new_pki


@pytest.fixture
def member(tmp_path: Path, pki: Pki) -> Iterator[FakeMember]:
    tls_files = TlsFiles(*(pki.directory / name for name in ("ca.crt", "fra-1.crt", "fra-1.key")))
    tls_member = FakeMember(
        tmp_path / "s", tls_files, fake_ops=FakeOperations(BUSY_STATUS, LOG_ENTRIES, RAFT_VIEW)
    )
    with running_members(tls_member):
        yield tls_member


def alice_credentials(pki: Pki) -> Credentials:
    return Credentials(*(str(pki.directory / f) for f in ("ca.crt", "alice.crt", "alice.key")))


@pytest.mark.slow
def test_console_watches_and_sends_commands_over_tls(member: FakeMember, pki: Pki) -> None:
    connection = DaemonConnection([RemoteClient(member.address, 10.0, alice_credentials(pki))])

    async def interact(driver: ConsoleDriver) -> None:
        await fill_drain_form(driver)
        await submit(driver)
        await driver.wait_text("done", "Close")
        await driver.press("enter", "w")
        await driver.wait_text("dnslbctl why www.example.org", "in DNS   192.0.2.10")

    asyncio.run(run_console_async(connection, interact))
    ((command, _),) = member.fake_ops.commands
    assert (command.kind, command.by) == ("drain", "alice")


@pytest.mark.slow
def test_without_tls_command_is_sent_through_control_socket(tmp_path: Path) -> None:
    member = FakeMember(
        tmp_path / "s", fake_ops=FakeOperations(BUSY_STATUS, LOG_ENTRIES, RAFT_VIEW)
    )
    with running_members(member):
        connection = DaemonConnection([RemoteClient(member.address, 10.0)])

        async def interact(driver: ConsoleDriver) -> None:
            await fill_drain_form(driver)
            await submit(driver)
            await driver.wait_text("done", "Close")

        asyncio.run(run_console_async(connection, interact))
    assert len(member.fake_ops.commands) == 1


def test_connection_errors_match_those_of_the_cli(member: FakeMember, pki: Pki) -> None:
    async def capture_connection_error(client: RemoteClient) -> str:
        with pytest.raises(Unreached) as exc_info:
            async with aclosing(DaemonConnection([client]).watch()) as events:
                await anext(events)
        return str(exc_info.value)

    for credentials in (None, alice_credentials(pki)):
        unreachable_client = RemoteClient("127.0.0.1:1", 10.0, credentials)
        message = asyncio.run(capture_connection_error(unreachable_client))
        assert message.startswith("cannot reach the daemon: connection refused at 127.0.0.1:1")
    wrong_host_client = RemoteClient(f"localhost:{member.port}", 10.0, alice_credentials(pki))
    assert "is not valid for that host name" in asyncio.run(
        capture_connection_error(wrong_host_client)
    )


def test_a_thread_s_failure_is_raised_where_it_is_awaited(member: FakeMember, pki: Pki) -> None:
    connection = DaemonConnection([RemoteClient(member.address, 10.0, alice_credentials(pki))])
    with pytest.raises(Failed, match="unknown load balancer nobody"):
        asyncio.run(connection.get("/why/nobody"))


@pytest.mark.slow
def test_console_fails_over_to_next_member_and_sends_commands_there(tmp_path: Path) -> None:
    """Commands go to that member too."""
    (tmp_path / "b").mkdir()
    first_member = FakeMember(
        tmp_path / "s", fake_ops=FakeOperations(BUSY_STATUS, LOG_ENTRIES, RAFT_VIEW)
    )
    second_member = FakeMember(
        tmp_path / "b" / "s", fake_ops=FakeOperations(BUSY_STATUS, LOG_ENTRIES, RAFT_VIEW)
    )
    with running_members(second_member), ExitStack() as stack:
        stack.enter_context(running_members(first_member))
        first_client, second_client = (
            RemoteClient(member.address, 10.0) for member in (first_member, second_member)
        )
        connection = DaemonConnection([first_client, second_client])

        async def interact(driver: ConsoleDriver) -> None:
            assert driver.console.feed.connection.path == first_member.address
            await fill_drain_form(driver)
            await asyncio.to_thread(stack.close)
            await driver.wait_until(
                lambda: connection.path == second_member.address and not driver.console.feed.offline
            )
            await driver.wait_text("healthy endpoints drop from 3 to 2")
            assert "disk swap" in driver.text, "the form is still there, with what was typed"
            await submit(driver)
            await driver.wait_text("done", "Close")

        asyncio.run(run_console_async(connection, interact))
    assert (len(first_member.fake_ops.commands), len(second_member.fake_ops.commands)) == (0, 1)


@pytest.mark.slow
def test_console_connects_to_any_reachable_member_without_leader(tmp_path: Path) -> None:
    """Without a leader, the operator needs the cluster's status most."""
    leaderless_cluster = replace(RAFT_VIEW, role="candidate", leader=None)
    member = FakeMember(
        tmp_path / "s", fake_ops=FakeOperations(BUSY_STATUS, LOG_ENTRIES, leaderless_cluster)
    )
    with running_members(member):
        invocation = cli.parse_args(["--leader", f"multi:///127.0.0.1:1,{member.address}"])
        connection = DaemonConnection(CommandSession(invocation).console_clients())
        assert connection.path == member.address

        async def interact(driver: ConsoleDriver) -> None:
            await driver.wait_text("NO LEADER", "commands are refused.")

        asyncio.run(run_console_async(connection, interact))


def test_error_lists_each_unreachable_member_with_reason() -> None:
    with pytest.raises(Unreached) as exc_info:
        CommandSession(
            cli.parse_args(["--leader", "multi:///127.0.0.1:1,127.0.0.1:2"])
        ).console_clients()
    text = str(exc_info.value)
    assert text.startswith("cannot reach any cluster member:\n  127.0.0.1:1: connection refused")
    assert "\n  127.0.0.1:2: connection refused" in text
    with pytest.raises(Unreached, match=r"connection refused at 127\.0\.0\.1:1"):
        CommandSession(cli.parse_args(["--address", "127.0.0.1:1"])).console_clients()
