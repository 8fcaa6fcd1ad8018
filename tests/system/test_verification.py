"""End to end: endpoints fail and recover, and the daemon verifies each change at a real named."""

from __future__ import annotations

import shlex
import socket
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import pytest

from tests.patience import PATIENCE_S
from tests.system.harness import Stage
from tests.system.named import Named, NamedZone, StartNamed
from tests.system.provider_setups import BindGround


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    made = Stage(tmp_path)
    yield made
    made.close()


def serve(stage: Stage, start: StartNamed) -> Named:
    """Start a server that reads dnslb's zone files, and is reloaded after each write."""
    server = start(NamedZone("example.org", "", ""))
    file = server.directory / "example.org.db"
    file.unlink()
    file.symlink_to(stage.zone)
    server.rndc("reload", "example.org")
    command = shlex.join(server.rndc_command("reload", "example.org"))
    stage.more = (
        f"file-reload-command = '{command}'\nverify-servers = \"127.0.0.1:{server.port}\"\n"
        "verify-timeout = 1\n"
    )
    stage.configure()
    return server


def served(server: Named) -> set[str]:
    """Return the last octets of the addresses that the server returns for www."""
    query = dns.message.make_query("www.example.org", "A")
    answer = dns.query.udp(query, "127.0.0.1", port=server.port, timeout=PATIENCE_S)
    return {r.to_text().rpartition(".")[2] for rrset in answer.answer for r in rrset}


def changes(stage: Stage) -> list[Any]:
    """Return the changes of addresses, without the reload test, which may start at any time."""
    return [change for change in stage.json("changes?all=1") if not change.get("serial_only")]


def newest(stage: Stage) -> Any:
    """The newest change; one without a state while there is none."""
    none = {"state": None, "after": None}
    return max(changes(stage), key=lambda c: c["created_at"], default=none)


def kinds(stage: Stage) -> list[str]:
    return [row["kind"] for row in stage.json("status")["attention"]]


def lags(stage: Stage) -> list[tuple[str, bool, bool]]:
    """Return the zone's servers that do not serve the published records, for any reason."""
    (zone,) = stage.json("status")["zones"]
    return [(lag["server"], lag["silent"], lag["overdue"]) for lag in zone["lagging"]]


def metrics(stage: Stage) -> str:
    port = stage.json("status")["port"]
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=PATIENCE_S) as answer:
        return str(answer.read().decode())


def test_withdrawal_is_marked_published_once_the_server_serves_it(
    stage: Stage, named: StartNamed
) -> None:
    server = serve(stage, named)
    stage.start()
    stage.wait_answer("1", "2")
    stage.wait(lambda: newest(stage)["state"] == "published")
    stage.endpoints[1].down()
    stage.wait(lambda: newest(stage)["after"] == ["192.0.2.1"])
    stage.wait(lambda: newest(stage)["state"] == "published")
    assert served(server) == {"1"}
    change = newest(stage)
    assert change["created_at"] <= change["applied_at"] <= change["published_at"]
    stage.wait(lambda: "degraded" in kinds(stage))


def test_server_that_is_down_delays_no_change_and_is_named_until_it_responds(
    stage: Stage, named: StartNamed
) -> None:
    server = serve(stage, named)
    stage.start()
    stage.wait_answer("1", "2")
    stage.wait(lambda: newest(stage)["state"] == "published")
    server.stop()
    for endpoint, left in ((stage.endpoints[1].down, ("1",)), (stage.endpoints[1].up, ("1", "2"))):
        endpoint()
        stage.wait_answer(*left)
    row = stage.wait_row("not-published")
    assert row["severity"] == "warning"
    assert f"127.0.0.1:{server.port} does not respond (connection refused)" in row["sentence"]
    assert "changes to example.org cannot be verified" in row["sentence"]
    stage.wait(lambda: newest(stage)["state"] == "applied")
    states = [change["state"] for change in changes(stage)]
    assert states[:2] == ["applied", "applied"]
    assert "published" in states[2:]
    server.start()
    stage.wait(lambda: "not-published" not in kinds(stage))
    assert newest(stage)["state"] == "published"
    assert served(server) == {"1", "2"}


def test_changes_are_written_while_a_server_never_responds(stage: Stage) -> None:
    """Verification hangs, which does not affect writes."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as deaf:
        deaf.bind(("127.0.0.1", 0))
        stage.more = f'verify-servers = "127.0.0.1:{deaf.getsockname()[1]}"\n'
        stage.configure()
        stage.start()
        stage.wait_answer("1", "2")
        stage.endpoints[1].down()
        stage.wait_answer("1")
        stage.endpoints[1].up()
        stage.wait_answer("1", "2")
        assert len(changes(stage)) >= 3
        stage.wait(lambda: {one["state"] for one in changes(stage)} == {"applied"})
        assert stage.stop() == 0


def test_change_stays_applied_without_verification_servers(stage: Stage) -> None:
    stage.start()
    stage.wait_answer("1", "2")
    stage.wait(lambda: newest(stage)["state"] == "applied")
    assert "not-published" not in kinds(stage)


def test_a_secondary_of_bind_lags_until_it_transfers(tmp_path: Path, named: StartNamed) -> None:
    """The primary has the change, but it is published only when every server returns it."""
    ground = BindGround(tmp_path, named)
    primaries = f'primaries port {ground.named.port} {{ 127.0.0.1 key "admin-key."; }};'
    options = f"{primaries} masterfile-format text;"
    second = named(NamedZone("example.org", "", options, "secondary"))
    second.rndc("retransfer", "example.org")
    (tmp_path / "stage").mkdir()
    stage = Stage(tmp_path / "stage", publisher=ground.toml, ttl=1)
    stage.more = (
        f'verify-servers = ["127.0.0.1:{ground.named.port}", "127.0.0.1:{second.port}"]\n'
        "verify-timeout = 1\n"
    )
    stage.configure()
    try:
        stage.start()
        stage.wait(lambda: "not-published" in kinds(stage))
        stage.wait(lambda: ground.values("www.example.org") == {"192.0.2.1", "192.0.2.2"})
        lagging = [(f"127.0.0.1:{second.port}", False, True)]
        stage.wait(lambda: lags(stage) == lagging)
        assert f"127.0.0.1:{second.port} returns" in stage.ctl("changes").stdout
        assert "dnslb_zone_server_lagging{" in metrics(stage)
        second.rndc("retransfer", "example.org")
        stage.wait(lambda: newest(stage)["state"] == "published")
        stage.wait(lambda: "not-published" not in kinds(stage))
        stage.wait(lambda: "dnslb_zone_server_lagging{" not in metrics(stage))
        drain = ("drain", "192.0.2.2", "--reason", "new disk", "--wait")

        def timeout_names_the_secondary() -> bool:
            """On a busy machine, the first attempt can time out before the servers are queried."""
            early = stage.ctl(*drain, "--timeout", "2")
            assert early.returncode == 1, "the server may not be stopped yet"
            return f"127.0.0.1:{second.port}" in early.stderr

        stage.wait(timeout_names_the_secondary)
        second.rndc("retransfer", "example.org")
        assert stage.ctl(*drain).returncode == 0
    finally:
        stage.close()
