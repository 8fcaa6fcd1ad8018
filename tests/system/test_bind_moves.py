"""A daemon whose name server gets another key, or another address, while it runs."""

from __future__ import annotations

import base64
import signal
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.system.named import ADMIN, KEY, Named, NamedZone, StartNamed, key_statement
from tests.system.test_bind import Scene

ROTATED = replace(KEY, secret=b"the secret that comes after it, as long")


@pytest.fixture
def scene(tmp_path: Path, named: StartNamed) -> Iterator[Scene]:
    made = Scene(tmp_path, named)
    made.stage.start()
    made.wait_answer("1", "2")
    yield made
    made.close()


def reload(scene: Scene, directory: Path, server: Named, port: int) -> None:
    """The configuration names ``server`` by its port from now on."""
    (directory / "tsig.key").write_text(key_statement(ROTATED))
    config = scene.stage.config
    config.write_text(config.read_text().replace(f':{port}"', f':{server.port}"'))
    scene.signal(signal.SIGHUP)


def assert_all_is_well(scene: Scene) -> None:
    """Assert that nothing waits for a restart, and that no instance was fenced out."""
    scene.stage.wait(lambda: not {"config-restart", "zone-error"} & set(scene.kinds()))
    assert "resigned" not in scene.kinds()


def test_a_rotated_key_needs_no_restart(scene: Scene, tmp_path: Path) -> None:
    conf = scene.named.directory / "named.conf"
    old, new = (base64.b64encode(key.secret).decode() for key in (KEY, ROTATED))
    conf.write_text(conf.read_text().replace(old, new))
    scene.named.rndc("reconfig")
    reload(scene, tmp_path, scene.named, scene.named.port)
    scene.stage.endpoints[0].down()
    scene.wait_answer("2")
    assert_all_is_well(scene)


def test_a_moved_server_needs_no_restart(scene: Scene, tmp_path: Path, named: StartNamed) -> None:
    """The new server has the initial zone, in which nothing is known to be ours."""
    old = scene.named
    scene.named = named(NamedZone("example.org"), keys=(ROTATED, ADMIN))
    reload(scene, tmp_path, scene.named, scene.proxy.port)
    scene.wait_answer("1", "2")
    assert_all_is_well(scene)
    before = old.records("example.org")
    scene.stage.endpoints[0].down()
    scene.wait_answer("2")
    assert old.records("example.org") == before
