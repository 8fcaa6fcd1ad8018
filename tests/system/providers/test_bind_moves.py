"""A daemon whose name server gets another key, or another address, while it runs."""

import base64
import signal
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.system.providers.bind_deployment import BindDeployment
from tests.system.servers.named import (
    ADMIN_KEY,
    DNSLB_TSIG_KEY,
    Named,
    NamedZone,
    StartNamed,
    key_statement,
)

pytestmark = pytest.mark.slow

ROTATED_KEY = replace(DNSLB_TSIG_KEY, secret=b"the secret that comes after it, as long")


@pytest.fixture
def deployment(tmp_path: Path, start_named: StartNamed) -> Iterator[BindDeployment]:
    harness = BindDeployment(tmp_path, start_named)
    harness.instance.start()
    harness.wait_octets("1", "2")
    yield harness
    harness.close()


def reload_with_rotated_key(
    deployment: BindDeployment, directory: Path, server: Named, port: int
) -> None:
    """The configuration names ``server`` by its port from now on."""
    (directory / "tsig.key").write_text(key_statement(ROTATED_KEY))
    config = deployment.instance.config
    config.write_text(config.read_text().replace(f':{port}"', f':{server.port}"'))
    deployment.send_signal(signal.SIGHUP)


def assert_healthy(deployment: BindDeployment) -> None:
    """Assert that nothing waits for a restart, and that no instance was fenced out."""
    deployment.instance.wait(
        lambda: not {"config-restart", "zone-error"} & set(deployment.alert_kinds())
    )
    assert "resigned" not in deployment.alert_kinds()


def rotate_key_of_server(deployment: BindDeployment) -> None:
    named_conf = deployment.named.directory / "named.conf"
    old_secret, new_secret = (
        base64.b64encode(key.secret).decode() for key in (DNSLB_TSIG_KEY, ROTATED_KEY)
    )
    named_conf.write_text(named_conf.read_text().replace(old_secret, new_secret))
    deployment.named.rndc("reconfig")


def test_sync_succeeds_with_a_fixed_key_file(deployment: BindDeployment, tmp_path: Path) -> None:
    rotate_key_of_server(deployment)
    deployment.instance.endpoints[0].down()
    deployment.instance.wait(lambda: "zone-error" in deployment.alert_kinds())
    (tmp_path / "tsig.key").write_text(key_statement(ROTATED_KEY))
    result = deployment.instance.ctl("sync")
    assert "failed" not in result.stdout
    assert deployment.served_octets() == {"2"}


def test_a_rotated_key_needs_no_restart(deployment: BindDeployment, tmp_path: Path) -> None:
    rotate_key_of_server(deployment)
    reload_with_rotated_key(deployment, tmp_path, deployment.named, deployment.named.port)
    deployment.instance.endpoints[0].down()
    deployment.wait_octets("2")
    assert_healthy(deployment)


def test_a_moved_server_needs_no_restart(
    deployment: BindDeployment, tmp_path: Path, start_named: StartNamed
) -> None:
    """The new server has the initial zone, in which nothing is known to be ours."""
    old_server = deployment.named
    deployment.named = start_named(NamedZone("example.org"), keys=(ROTATED_KEY, ADMIN_KEY))
    reload_with_rotated_key(deployment, tmp_path, deployment.named, deployment.proxy.port)
    deployment.wait_octets("1", "2")
    assert_healthy(deployment)
    old_records = old_server.records("example.org")
    deployment.instance.endpoints[0].down()
    deployment.wait_octets("2")
    assert old_server.records("example.org") == old_records
