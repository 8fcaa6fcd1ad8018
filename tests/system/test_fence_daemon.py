"""How a daemon reacts when the operator reassigns or removes its zone's marker, and recovers."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.system import daemons
from tests.system.harness import Stage
from tests.system.named import StartNamed
from tests.system.provider_setups import ZONE, BindGround

WWW = f"www.{ZONE}"
BOTH = {"192.0.2.1", "192.0.2.2"}
THEIRS = marker.format_marker(FencingToken("them", 9_000_000_000, 3, "n0"))


class Scene:
    def __init__(self, named: StartNamed, directory: Path) -> None:
        self.ground = BindGround(directory, named)
        self.stage = Stage(directory, publisher=self.ground.toml)
        self.stage.more = 'verify-servers = "off"'
        self.stage.configure()

    def verb(self, *argv: str) -> str:
        done = daemons.run(*argv, "-cfg", str(self.stage.config))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def row(self, kind: str) -> dict[str, Any] | None:
        rows = self.stage.json("status")["attention"]
        return next((row for row in rows if row["kind"] == kind), None)

    def wait_values(self, values: set[str]) -> None:
        self.stage.wait(lambda: self.ground.values(WWW) == values)


@pytest.fixture
def scene(named: StartNamed, tmp_path: Path) -> Iterator[Scene]:
    made = Scene(named, tmp_path)
    yield made
    made.stage.close()


def test_an_adopted_zone_is_taken_by_the_instance_that_waits_for_it(scene: Scene) -> None:
    scene.ground.set_marker(THEIRS)
    foreign = scene.ground.foreign()
    stage = scene.stage
    stage.start()
    stage.wait(lambda: "'them'" in str(stage.json("status")["attention"]))
    assert f"dnslb adopt {ZONE}" in str(stage.json("status")["attention"])
    assert scene.ground.values(WWW) == set()
    scene.verb("adopt", ZONE, "--from", "them")
    assert stage.ctl("sync").returncode == 0
    scene.wait_values(BOTH)
    (text,) = scene.ground.markers()
    token = marker.parse_marker(text)
    assert token.owner_id == "tests"
    assert token.epoch > 0
    assert stage.stop() == 0
    assert scene.ground.foreign() == foreign


def test_a_marker_that_is_removed_is_taken_again(scene: Scene) -> None:
    stage = scene.stage
    stage.start()
    scene.wait_values(BOTH)
    before = scene.ground.markers()
    scene.verb("fence", "reset", ZONE, "--yes")
    stage.endpoints[0].down()
    scene.wait_values({"192.0.2.2"})
    assert scene.ground.markers() == before
    assert scene.row("resigned") is None
    assert stage.stop() == 0


def test_zone_recreated_without_marker_is_reclaimed_and_republished(scene: Scene) -> None:
    """The recreated zone has neither our marker nor our addresses."""
    stage, named = scene.stage, scene.ground.named
    conf, (zone,) = named.directory / "named.conf", named.directory.glob(f"{ZONE}*")
    whole, first = conf.read_text(), zone.read_bytes()
    stage.start()
    scene.wait_values(BOTH)
    conf.write_text(whole[: whole.index(f'zone "{ZONE}"')])
    named.rndc("reconfig")
    for file in named.directory.glob(f"{ZONE}*"):
        file.unlink()
    zone.write_bytes(first)
    conf.write_text(whole)
    named.rndc("reconfig")
    stage.endpoints[0].down()
    scene.wait_values({"192.0.2.2"})
    assert len(scene.ground.markers()) == 1
    assert scene.row("resigned") is None
    assert stage.stop() == 0


@pytest.mark.parametrize("copied", [False, True])
def test_marker_fences_out_one_of_two_singletons_until_fence_reset(
    scene: Scene, tmp_path: Path, copied: bool
) -> None:
    """The second one has a state directory of its own, or a copy of the first one's."""
    stage, other = scene.stage, tmp_path / "other"
    stage.start()
    scene.wait_values(BOTH)
    if copied:
        shutil.copytree(tmp_path / "state", other, ignore=shutil.ignore_patterns("*.lock"))
    else:
        other.mkdir()
    ours = scene.ground.markers()
    with beside(stage, other):
        stage.wait(lambda: scene.ground.markers() not in ([], ours))
    theirs = scene.ground.markers()
    for _ in range(2):
        stage.endpoints[0].down()
        stage.wait(lambda: scene.row("resigned") is not None)
        assert (scene.ground.markers(), scene.ground.values(WWW)) == (theirs, BOTH)
        row = scene.row("resigned")
        assert row is not None
        assert "dnslb fence reset" in row["next"]
        assert "restart this instance" in row["next"]
        assert stage.stop() == 0
        stage.start()
    stage.wait(lambda: scene.row("resigned") is not None)
    scene.verb("fence", "reset", ZONE, "--yes")
    assert stage.stop() == 0
    stage.start()
    scene.wait_values({"192.0.2.2"})
    assert stage.stop() == 0


@contextmanager
def beside(stage: Stage, state: Path) -> Iterator[None]:
    """A second process of the same configuration, with another state directory."""
    config = state.with_suffix(".toml")
    text = stage.config.read_text().replace(str(stage.directory / "state"), str(state))
    config.write_text(text.replace(str(stage.socket), str(state.with_suffix(".sock"))))
    with config.with_suffix(".log").open("wb") as log:
        process = daemons.Process("-cfg", str(config), stderr=log)
    try:
        yield
    finally:
        process.terminate()
        process.wait()


@pytest.mark.parametrize("copied", [False, True])
def test_records_at_a_new_provider_are_unmanaged_without_our_marker(
    scene: Scene, copied: bool
) -> None:
    stage = scene.stage
    bind, stage.publisher = (
        stage.publisher,
        f'provider = "file"\nfile-dir = "{stage.zone.parent}"\n',
    )
    stage.configure()
    stage.start()
    stage.wait(lambda: "192.0.2.2" in stage.zone.read_text())
    assert stage.stop() == 0
    scene.ground.set_values(WWW, "192.0.2.99")
    if copied:
        scene.ground.set_marker(marker.format_marker(FencingToken("tests", 1, 0, "n0")))
    stage.publisher = bind
    stage.configure()
    stage.start()
    if copied:
        scene.wait_values(BOTH)
    else:
        stage.wait(lambda: scene.row("held-first-contact") is not None)
        assert "that dnslb does not manage yet" in str(scene.row("held-first-contact"))
        assert scene.ground.values(WWW) == {"192.0.2.99"}
    assert stage.stop() == 0


def test_released_name_is_reported_after_losing_the_state_directory(scene: Scene) -> None:
    """Its name left the configuration while the state directory was lost."""
    stage, old = scene.stage, f"old.{ZONE}"
    stage.configure()
    text = stage.config.read_text()
    stage.config.write_text(f'{text}[lb."{old}"]\nendpoints = ["none://192.0.2.7:80"]\n')
    stage.start()
    scene.wait_values(BOTH)
    stage.wait(lambda: scene.ground.values(old) == {"192.0.2.7"})
    assert stage.stop() == 0
    shutil.rmtree(stage.directory / "state")
    (stage.directory / "state").mkdir()
    stage.config.write_text(text)
    stage.start()
    stage.wait(lambda: scene.row("released") is not None)
    assert old in str(scene.row("released"))
    assert scene.ground.values(old) == {"192.0.2.7"}
    assert stage.ctl("release", old, "--delete").returncode == 0
    stage.wait(lambda: scene.ground.values(old) == set())
    assert stage.stop() == 0
