"""The service checks against the real servers: running, hung, stopped and recovered."""

import signal
from contextlib import closing
from dataclasses import replace

import pytest
import trio

from dnslb.cli.check.endpoints import check_endpoints_once
from dnslb.cli.check.shallow_check_warnings import find_mixed_redis_roles
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.http_options import SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.primary_claim import NOT_PROMOTED, PrimaryClaim, ReplicaIdentity
from dnslb.model.checks.service_protocols import SMTP_GREETING_TIMEOUT_S, Role, service_for_scheme
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.service_base import ServerStates, TlsPass
from dnslb.sources.prober.checks.services import mysql, ssh
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from tests.decide.controller_sim import make_balancer
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program
from tests.system.servers.service_servers import ServiceServer, running_server

pytestmark = pytest.mark.slow

CHECK_COUNT = 20
SSHGUARD_WINDOW_S = 1800
LOG_LINES_PER_CHECK = {
    "redis": 0,
    "postgres": 0,
    "mysql": 0,
    "smtp": 2,
    "smtps": 2,
    "imap": 1,
    "imaps": 1,
    "ldap": 0,
    "mqtt": 3,
    "dns": 0,
}
"""How many lines each server logs per check, as docs/reference/health-checks.md states."""


class ServiceChecker:
    """Runs checks of one server, and remembers their state as the prober does."""

    def __init__(self, scheme: str, server: ServiceServer) -> None:
        self._scheme, self._port = scheme, server.port
        self.server_states = ServerStates()
        self.proxy_protocol = ""

    def close(self) -> None:
        self.server_states.close()

    async def check(self, timeout_s: float = WAIT_TIMEOUT_S) -> CheckResult:
        service = service_for_scheme(self._scheme)
        url = f"{'tcp' if service else self._scheme}://127.0.0.1:{self._port}"
        monitor = Monitor.from_url(
            url, service=service, timeout_s=min(timeout_s, 60), proxy_protocol=self.proxy_protocol
        )
        return await check_once(
            monitor, CheckContext(TrustStore(), server_states=self.server_states)
        )

    async def wait_for(self, expected_result: CheckResult) -> None:
        with trio.fail_after(WAIT_TIMEOUT_S):
            while await self.check() != expected_result:  # noqa: ASYNC110 - polls another process
                await trio.sleep(0.1)


async def wait_for_stable_log(server: ServiceServer) -> list[str]:
    """Return the server's log once it has stopped growing."""
    previous_lines = None
    while (lines := server.log_lines()) != previous_lines:
        previous_lines = lines
        await trio.sleep(0.5)
    return lines


@pytest.mark.parametrize("scheme", LOG_LINES_PER_CHECK)
async def test_check_follows_the_state_of_the_server(scheme: str) -> None:
    with running_server(scheme) as server, closing(ServiceChecker(scheme, server)) as checker:
        await checker.wait_for(PASS_RESULT)
        line_count = len(await wait_for_stable_log(server))
        assert [await checker.check() for _ in range(CHECK_COUNT)] == [PASS_RESULT] * CHECK_COUNT
        new_lines = (await wait_for_stable_log(server))[line_count:]
        assert len(new_lines) == CHECK_COUNT * LOG_LINES_PER_CHECK[scheme], new_lines[:6]

        server.freeze()
        assert (await checker.check(0.5)).reason.kind == "timeout"
        server.send_signal(signal.SIGCONT)
        await checker.wait_for(PASS_RESULT)

        server.stop()
        await checker.wait_for(CheckResult(False, REFUSED))
        server.start()
        await checker.wait_for(PASS_RESULT)


@pytest.mark.parametrize("scheme", ["smtp", "imap", "mysql", "http"])
async def test_server_accepts_both_versions_of_the_proxy_header(scheme: str) -> None:
    with (
        running_server(f"proxied-{scheme}") as server,
        closing(ServiceChecker(scheme, server)) as checker,
    ):
        checker.proxy_protocol = "v1"
        await checker.wait_for(PASS_RESULT)
        for checker.proxy_protocol in ("v1", "v2"):
            line_count = len(await wait_for_stable_log(server))
            assert [await checker.check() for _ in range(CHECK_COUNT)] == [
                PASS_RESULT
            ] * CHECK_COUNT
            new_lines = (await wait_for_stable_log(server))[line_count:]
            assert len(new_lines) == CHECK_COUNT * LOG_LINES_PER_CHECK.get(scheme, 0), new_lines[:6]


async def test_imap_check_reads_the_certificate_behind_starttls() -> None:
    with (
        running_server("starttls-imap") as server,
        closing(ServiceChecker("imap", server)) as checker,
    ):
        await checker.wait_for(PASS_RESULT)
        assert isinstance(await checker.check(), TlsPass)


async def test_role_check_follows_a_redis_failover() -> None:
    async def has(role: Role, password: str = "pw") -> bool | None:
        secret = SourcedValue("", password)
        monitor = Monitor(
            "tcp",
            "127.0.0.1",
            server.port,
            timeout_s=9,
            service="redis",
            role=role,
            password=secret,
        )
        return (await check_once(monitor, CheckContext(TrustStore()))).healthy

    with running_server("redis") as server, closing(ServiceChecker("redis", server)) as checker:
        await checker.wait_for(PASS_RESULT)
        assert (await has("primary"), await has("replica")) == (True, False)
        await run_redis_cli(server, "replicaof", "127.0.0.1", str(server.port))
        await run_redis_cli(server, "config", "set", "requirepass", "pw")
        assert (await has("primary"), await has("replica")) == (False, False)  # not synchronized
        assert await has("replica", "wrong") is None
        assert await checker.check() == PASS_RESULT


async def test_dnslb_check_suggests_a_role_for_a_primary_and_its_replica() -> None:
    async def warnings(role: Role | None = None) -> list[str]:
        endpoints = (
            EndpointSpec(replace(monitor, role=role), f"192.0.2.{number}")
            for number, monitor in enumerate(monitors, 1)
        )
        lb = replace(make_balancer("db.example.org", *endpoints), role=role)
        summary = await check_endpoints_once([lb])
        texts = [warning.sentence for warning in (*summary.failures, *summary.notices)]
        role_warnings = await find_mixed_redis_roles([lb], summary.failed_checks)
        return texts + [text for _, text in role_warnings]

    with running_server("redis") as primary, running_server("redis") as replica:
        monitors = [
            Monitor("tcp", "127.0.0.1", server.port, timeout_s=9, service="redis")
            for server in (primary, replica)
        ]
        for monitor in monitors:
            await wait_message(monitor, "success")
        assert await warnings() == []
        await run_redis_cli(replica, "replicaof", "127.0.0.1", str(primary.port))
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not (texts := await warnings()):  # noqa: ASYNC110 - the query has a time limit
                await trio.sleep(0.1)
        (text,) = texts
        assert "replica on 192.0.2.2," in text
        assert text.endswith('role = "primary"')
        assert await warnings("primary") == []


async def run_redis_cli(server: ServiceServer, *args: str) -> None:
    await trio.run_process(
        [require_program("redis-cli"), "-p", str(server.port), *args], capture_stdout=True
    )


async def wait_message(monitor: Monitor, text: str) -> CheckResult:
    """Repeat a check, each time as a new process would, until its message contains ``text``."""
    with trio.fail_after(WAIT_TIMEOUT_S):
        while True:
            if text in (result := await check_once(monitor, CheckContext(TrustStore()))).message:
                return result
            await trio.sleep(0.1)


async def test_replica_is_healthy_once_synchronized_and_while_it_serves_reads() -> None:
    with running_server("redis") as primary, running_server("redis") as server:
        base = Monitor("tcp", "127.0.0.1", server.port, timeout_s=9, service="redis")
        monitor = replace(base, role="replica", user="me", password=SourcedValue("", "pw"))
        await wait_message(base, "success")
        await run_redis_cli(server, "acl", "setuser", "me", "on", ">pw", "+ping", "+role", "+info")
        primary.send_signal(signal.SIGSTOP)
        await run_redis_cli(server, "replicaof", "127.0.0.1", str(primary.port))
        assert (await wait_message(monitor, "has not synchronized")).healthy is False
        primary.send_signal(signal.SIGCONT)
        await wait_message(monitor, "success")
        primary.stop()
        await run_redis_cli(server, "config", "set", "requirepass", "other")
        assert await check_once(monitor, CheckContext(TrustStore())) == PASS_RESULT
        await run_redis_cli(
            server, "-a", "other", "config", "set", "replica-serve-stale-data", "no"
        )
        assert (await wait_message(replace(monitor, role=None), "MASTERDOWN")).healthy is False
        assert await check_once(base, CheckContext(TrustStore())) == PASS_RESULT  # NOAUTH hides it


async def test_only_a_promotion_of_the_running_redis_process_counts() -> None:
    def monitor_of(server: ServiceServer, role: Role) -> Monitor:
        return Monitor("tcp", "127.0.0.1", server.port, timeout_s=9, service="redis", role=role)

    async def claim_of(server: ServiceServer) -> PrimaryClaim:
        result = await wait_message(monitor_of(server, "primary"), "Redis primary")
        claim = PrimaryClaim.from_reason(result.reason)
        assert claim is not None
        return claim

    async def follow(replica: ServiceServer, primary: ServiceServer) -> None:
        await run_redis_cli(primary, "config", "set", "repl-diskless-sync-delay", "0")
        await run_redis_cli(primary, "set", "key", "value")
        await run_redis_cli(replica, "replicaof", "127.0.0.1", str(primary.port))
        await wait_message(monitor_of(replica, "replica"), "success")

    with running_server("redis") as first, running_server("redis") as second:
        for server in (first, second):
            assert (await claim_of(server)).promotion_offset == NOT_PROMOTED
        await follow(second, first)
        await run_redis_cli(second, "replicaof", "no", "one")
        second_claim = await claim_of(second)
        assert second_claim.promotion_offset > (await claim_of(first)).promotion_offset
        await follow(first, second)
        await run_redis_cli(first, "replicaof", "no", "one")
        assert (await claim_of(first)).promotion_offset > second_claim.promotion_offset

        await follow(second, first)
        demoted = await wait_message(monitor_of(second, "primary"), "not a primary")
        assert ReplicaIdentity.from_reason(demoted.reason) == ReplicaIdentity(
            second_claim.run_id, (await claim_of(first)).replication_id
        )
        await run_redis_cli(second, "save")
        second.stop()
        second.start()  # It has a replica's snapshot, but no replicaof in its file.
        restarted_claim = await claim_of(second)
        assert restarted_claim.run_id != second_claim.run_id
        assert restarted_claim.promotion_offset == NOT_PROMOTED


async def test_detached_replica_has_its_primarys_replication_id_only_once_it_has_rejoined() -> None:
    async def replication_id_of(server: ServiceServer, text: str) -> str:
        monitor = Monitor("tcp", "127.0.0.1", server.port, timeout_s=9, service="redis")
        reason = (await wait_message(replace(monitor, role="primary"), text)).reason
        identity = PrimaryClaim.from_reason(reason) or ReplicaIdentity.from_reason(reason)
        assert identity is not None
        return identity.replication_id

    with running_server("redis") as primary, running_server("redis") as replica:
        monitor = Monitor("tcp", "127.0.0.1", replica.port, timeout_s=9, service="redis")
        await replication_id_of(primary, "Redis primary")
        await replication_id_of(replica, "Redis primary")
        await run_redis_cli(primary, "config", "set", "repl-diskless-sync-delay", "0")
        await run_redis_cli(replica, "replicaof", "127.0.0.1", str(primary.port))
        await wait_message(replace(monitor, role="replica"), "success")
        original_id = await replication_id_of(primary, "Redis primary")

        await run_redis_cli(replica, "replicaof", "no", "one")
        await run_redis_cli(replica, "set", "key", "only here")
        await run_redis_cli(replica, "save")
        replica.stop()
        replica.start()
        await replication_id_of(replica, "Redis primary")
        primary.freeze()
        await run_redis_cli(replica, "replicaof", "127.0.0.1", str(primary.port))
        assert await replication_id_of(replica, "not a primary") != original_id

        primary.send_signal(signal.SIGCONT)
        await wait_message(replace(monitor, role="replica"), "success")
        assert await replication_id_of(replica, "not a primary") == original_id


async def test_pooler_that_reports_a_failed_database_is_down() -> None:
    with running_server("pgbouncer") as server:
        monitor = Monitor("tcp", "127.0.0.1", server.port, service="postgres")
        assert (await wait_message(monitor, "login has been failing")).healthy is False


async def test_postscreen_passes_and_sees_no_early_command() -> None:
    with running_server("postscreen") as server:
        monitor = Monitor("tcp", "127.0.0.1", server.port, service="smtp")
        await wait_message(replace(monitor, greeting_s=SMTP_GREETING_TIMEOUT_S), "success")
        log = "\n".join(await wait_for_stable_log(server))
    assert "PASS NEW" in log
    assert "PREGREET" not in log


async def test_postscreen_fails_if_the_server_behind_it_cannot_start() -> None:
    with running_server("postscreen-with-broken-smtpd") as server:
        monitor = Monitor("tcp", "127.0.0.1", server.port, service="smtp", greeting_s=3)
        assert (await wait_message(monitor, "did not finish its greeting")).healthy is False


async def test_hung_mariadb_finds_no_aborted_handshakes_when_it_resumes() -> None:
    with running_server("mysql") as server, closing(ServiceChecker("mysql", server)) as checker:
        await checker.wait_for(PASS_RESULT)
        log_before = await wait_for_stable_log(server)
        server.send_signal(signal.SIGSTOP)
        assert not any([(await checker.check(0.05)).healthy for _ in range(CHECK_COUNT)])
        server.send_signal(signal.SIGCONT)
        await checker.wait_for(PASS_RESULT)
        assert await wait_for_stable_log(server) == log_before


async def test_mariadb_sees_no_tcp_check_of_its_usual_port(monkeypatch: pytest.MonkeyPatch) -> None:
    with running_server("mysql") as server, closing(ServiceChecker("mysql", server)) as checker:
        await checker.wait_for(PASS_RESULT)
        log_before = await wait_for_stable_log(server)
        monkeypatch.setattr(mysql, "PORT", server.port)
        tcp_checker = ServiceChecker("tcp", server)
        assert {await tcp_checker.check() for _ in range(CHECK_COUNT)} == {PASS_RESULT}
        assert await wait_for_stable_log(server) == log_before


async def test_mariadb_sees_nothing_between_refused_logins(monkeypatch: pytest.MonkeyPatch) -> None:
    with (
        running_server("mysql-without-account") as server,
        closing(ServiceChecker("mysql", server)) as checker,
    ):
        await checker.wait_for(mysql.LOGIN_REFUSED_RESULT)
        log_before = await wait_for_stable_log(server)
        assert [await checker.check() for _ in range(CHECK_COUNT)] == [
            mysql.LOGIN_REFUSED_RESULT
        ] * CHECK_COUNT
        assert await wait_for_stable_log(server) == log_before

        with monkeypatch.context() as patch:
            patch.setattr(mysql, "REFUSED_RETRY_S", 0.0)
            assert await checker.check() == mysql.LOGIN_REFUSED_RESULT
        (line,) = (await wait_for_stable_log(server))[len(log_before) :]
        assert "Access denied for user 'dnslb'" in line

        server.stop()
        assert await checker.check() == CheckResult(False, REFUSED)


async def is_blocked_by_sshguard(log_lines: list[str]) -> bool:
    """Return whether SSHGuard, with its stock limits, blocks a client for these lines."""
    log = "".join(f"{line}\n" for line in log_lines).encode()
    parser = await trio.run_process(
        [require_program("sshg-parser")], stdin=log, capture_stdout=True
    )
    attacks = parser.stdout.replace(b"127.0.0.1", b"192.0.2.1")  # It never blocks its own host.
    blocker = await trio.run_process(
        [require_program("sshg-blocker")], stdin=attacks, capture_stdout=True
    )
    return b"block 192.0.2.1" in blocker.stdout


@pytest.mark.parametrize(("gap_s", "is_blocked"), [(ssh.GREETING_GAP_S, False), (300.0, True)])
async def test_sshguard_tolerates_four_agents_with_one_source_address(
    monkeypatch: pytest.MonkeyPatch, gap_s: float, is_blocked: bool
) -> None:
    """The shorter gap shows that SSHGuard does count the greetings."""
    skipped_s = 0
    monkeypatch.setattr(ssh, "GREETING_GAP_S", gap_s)
    monkeypatch.setattr(ssh, "mono_s", lambda: mono_s() + skipped_s)
    with running_server("ssh") as server:
        checkers = [ServiceChecker("ssh", server) for _ in range(4)]
        await checkers[0].wait_for(PASS_RESULT)
        while (skipped_s := skipped_s + 10) < SSHGUARD_WINDOW_S:
            assert [await checker.check() for checker in checkers] == [PASS_RESULT] * 4
        assert await is_blocked_by_sshguard(await wait_for_stable_log(server)) == is_blocked


async def test_ssh_check_follows_the_state_of_sshd(monkeypatch: pytest.MonkeyPatch) -> None:
    with running_server("ssh") as server, closing(ServiceChecker("ssh", server)) as checker:
        await checker.wait_for(PASS_RESULT)
        log_before = await wait_for_stable_log(server)
        server.freeze()
        monkeypatch.setattr(ssh, "mono_s", lambda: mono_s() + ssh.GREETING_GAP_S)
        assert not any([(await checker.check(0.05)).healthy for _ in range(CHECK_COUNT)])
        server.send_signal(signal.SIGCONT)
        assert await checker.check() == PASS_RESULT
        (line,) = (await wait_for_stable_log(server))[len(log_before) :]
        assert line.endswith("[preauth]")

        server.stop()
        assert await checker.check() == CheckResult(False, REFUSED)
        server.start()
        await checker.wait_for(PASS_RESULT)
