"""Zone files that a real named serves, and that operators and other programs also edit."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
import pytest

from tests.patience import PATIENCE_S
from tests.system.harness import Stage
from tests.system.named import Named, NamedZone, StartNamed


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    made = Stage(tmp_path)
    yield made
    made.close()


def serve(stage: Stage, start: StartNamed, options: str = "") -> Named:
    """Start a server for the zone file, which is reloaded after each write."""
    server = start(NamedZone("example.org", options=options))
    file = server.directory / "example.org.db"
    file.write_text(stage.zone.read_text())
    stage.zone.unlink()
    stage.zone.symlink_to(file)
    server.rndc("reload", "example.org")
    command = shlex.join(server.rndc_command("reload", "{zone}"))
    servers = f'verify-servers = "127.0.0.1:{server.port}"\n'
    stage.more = f"file-reload-command = {json.dumps(command)}\n{servers}"
    stage.configure()
    return server


def served(server: Named, name: str = "www.example.org") -> set[str]:
    """Return the last octets of the addresses that the server returns."""
    query = dns.message.make_query(name, "A")
    answer = dns.query.udp(query, "127.0.0.1", port=server.port, timeout=PATIENCE_S)
    return {r.to_text().rpartition(".")[2] for rrset in answer.answer for r in rrset}


@pytest.mark.parametrize(
    "options", ["ixfr-from-differences yes;", "dnssec-policy default; inline-signing yes;"]
)
def test_failover_works_in_a_static_zone_with_a_journal(
    stage: Stage, named: StartNamed, options: str
) -> None:
    server = serve(stage, named, options)
    stage.start()
    stage.wait(lambda: served(server) == {"1", "2"})
    stage.endpoints[1].down()
    stage.wait(lambda: served(server) == {"1"})
    assert Path(f"{stage.zone.resolve()}.jnl").exists()
    stage.endpoints[1].up()
    stage.wait(lambda: served(server) == {"1", "2"})


def test_records_are_restored_after_the_zone_template_is_redeployed(
    stage: Stage, named: StartNamed
) -> None:
    server = serve(stage, named)
    template = stage.zone.read_text()
    stage.start()
    stage.wait(lambda: served(server) == {"1", "2"})
    stage.zone.write_text(template.replace("192.0.2.77", "192.0.2.78"))
    stage.wait(
        lambda: served(server) == {"1", "2"} and served(server, "mail.example.org") == {"78"}
    )


def test_reload_command_that_fails_is_critical_until_it_works(
    stage: Stage, named: StartNamed
) -> None:
    server = serve(stage, named)
    server.stop()
    stage.start()
    stage.wait_answer("1", "2")
    stage.wait(lambda: rows(stage, "reload-failed") == ["critical"])
    assert stage.ctl("status", "--check").returncode != 0
    server.start()
    stage.wait(lambda: rows(stage, "reload-failed") == [])
    assert served(server) == {"1", "2"}


def test_reload_command_that_is_added_loads_what_was_written_before(
    stage: Stage, named: StartNamed
) -> None:
    server = serve(stage, named)
    settings, stage.more = stage.more, ""
    stage.configure()
    stage.start()
    stage.wait(lambda: "192.0.2.2\n" in stage.zone.read_text())
    assert served(server) == set()
    stage.more = settings
    stage.configure()
    assert stage.ctl("reload").returncode == 0
    stage.wait(lambda: served(server) == {"1", "2"})


def test_change_that_named_refuses_is_rolled_back(stage: Stage, named: StartNamed) -> None:
    """The file has a TTL that this zone may not have, which only this server knows."""
    server = serve(stage, named, "max-zone-ttl 300;")
    before = stage.zone.read_text()
    stage.options["ttl"] = 600
    stage.configure()
    stage.start()
    stage.wait(lambda: rows(stage, "not-loaded") == ["critical"])
    row = stage.wait_row("not-loaded")
    assert "the change to www.example.org" in row["sentence"]
    assert "returns serial 7 instead of 8" in row["sentence"]
    stage.wait(lambda: stage.zone.read_text() == before.replace(" 7 ", " 9 "))
    assert stage.stop() == 0
    server.stop()
    server.start()
    assert served(server, "mail.example.org") == {"77"}
    stage.options["ttl"] = 60
    stage.configure()
    stage.start()
    stage.wait(lambda: served(server) == {"1", "2"})


def test_hanging_reload_command_does_not_block_shutdown(stage: Stage) -> None:
    stage.more = 'file-reload-command = "sleep 60"\n'
    stage.configure()
    stage.start()
    stage.wait(lambda: bool(stage.answer()))
    assert stage.stop() == 0


def test_broken_zone_file_raises_an_alert_without_verification_servers(
    stage: Stage, named: StartNamed
) -> None:
    """There is no reload command and no `verify-servers`, and a line was edited manually."""
    server = named(NamedZone("example.org"))
    stage.zone.write_text(f"{stage.zone.read_text()}shop IN A 192.0.2.300\n")
    stage.start()
    stage.wait(lambda: rows(stage, "broken-zone-file") == ["critical"])
    assert stage.ctl("status", "--check").returncode != 0
    stage.wait(lambda: "192.0.2.2\n" in stage.zone.read_text())
    stage.endpoints[1].down()
    stage.wait(lambda: "192.0.2.2\n" not in stage.zone.read_text())
    row = stage.wait_row("broken-zone-file")
    assert f"{stage.zone}: line 7: near '192.0.2.300'" in row["sentence"]
    # This is what it is about.
    (server.directory / "example.org.db").write_text(stage.zone.read_text())
    server.stop()
    server.start()
    query = dns.message.make_query("mail.example.org", "A")
    answer = dns.query.udp(query, "127.0.0.1", port=server.port, timeout=PATIENCE_S)
    assert answer.rcode() == dns.rcode.SERVFAIL
    stage.zone.write_text(stage.zone.read_text().replace("192.0.2.300", "192.0.2.30"))
    stage.wait(lambda: rows(stage, "broken-zone-file") == [])


def rows(stage: Stage, kind: str) -> list[str]:
    """Return the severities of the alerts of this kind."""
    return [r["severity"] for r in stage.json("status")["attention"] if r["kind"] == kind]


def test_sync_check_after_deploying_a_template_waits_for_the_records_and_the_reload(
    stage: Stage,
) -> None:
    works = stage.directory / "works"
    works.touch()
    stage.more = f'file-reload-command = "test -e {works}"\n'
    stage.configure()
    template = stage.zone.read_text()
    stage.start()
    stage.wait_answer("1", "2")
    stage.zone.write_text(template)
    done = stage.ctl("sync", "example.org", "--check")
    assert (done.returncode, stage.answer()) == (0, {"1", "2"}), done.stdout
    works.unlink()
    stage.zone.write_text(template)
    done = stage.ctl("sync", "example.org", "--check")
    assert done.returncode == 1
    assert "critical: " in done.stdout
    assert stage.ctl("sync").returncode == 0
