"""The steps of a rollout on a real instance, and ``--all`` without Raft."""

import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
import trio

from dnslb.config.config import Config
from dnslb.config.digests import digest_other_settings
from dnslb.config.load import load_config
from dnslb.control.reload_requests import ReloadOptions
from dnslb.daemon import reload
from dnslb.daemon.instance import Instance
from dnslb.daemon.rollout import service
from dnslb.daemon.rollout.steps import Step, StepRequest, StepResult
from dnslb.errors import CommandRefused
from dnslb.net.system.sdnotify import SystemdNotifier
from tests.config.loading import ConfigLoader

pytestmark = pytest.mark.slow


class Daemon:
    """A single instance whose file can be edited, and whose parsing can be held up."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.may_parse = threading.Event()
        self.may_parse.set()
        self.write()
        self.reloads = service.ReloadService(self._load, SystemdNotifier(None))
        self.instance = Instance(replace(self._load(), is_port_explicit=False))

    def write(self, *names: str, settings: str = "") -> None:
        tables = "".join(f'"{name}.example" = ["none://192.0.2.1:80"]\n' for name in names)
        (self._directory / "dnslb.toml").write_text(f"{settings}\n[lb]\n{tables}")

    def _load(self) -> Config:
        self.may_parse.wait()
        path = self._directory
        flags = [f"--state-dir={path}", f"--control-socket={path}/s", f"--config={path}/dnslb.toml"]
        return load_config(["--election=singleton", *flags], {})

    @property
    def names(self) -> list[str]:
        return [
            lb.name.removesuffix(".example") for lb in self.instance.latest_config.loadbalancers
        ]

    async def query(self, step: Step) -> StepResult | None:
        request = msgspec.json.encode(StepRequest("1", step)).decode()
        body = await self.reloads.handle_member_query({"request": request})
        return msgspec.json.decode(body, type=StepResult | None)

    async def take(self, step: Step) -> StepResult:
        while (result := await self.query(step)) is None:
            pass
        return result

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        async with trio.open_nursery() as reload_tasks:
            reload_tasks.start_soon(self.reloads.run, self.instance)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self.instance.run)
                await self.instance.ready.wait()
                yield
                self.instance.stop()
            reload_tasks.cancel_scope.cancel()


@pytest.fixture
async def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Daemon:
    monkeypatch.setattr(reload, "set_up_logging", lambda **options: None)
    monkeypatch.setattr(service, "QUERY_WAIT_S", 0.01)
    return Daemon(tmp_path)


async def test_slow_parse_outlasts_queries_and_its_result_is_what_gets_applied(daemon) -> None:
    async with daemon.running():
        daemon.write("checked")
        daemon.may_parse.clear()
        assert await daemon.query("prepare") is None
        daemon.may_parse.set()
        assert (await daemon.take("prepare")).changes.startswith("adds checked.example")
        assert daemon.names == []
        daemon.write("unchecked")
        assert (await daemon.take("apply")).ok
        assert daemon.names == ["checked"]


async def test_held_configuration_does_not_undo_a_later_reload(daemon) -> None:
    async with daemon.running():
        daemon.write("older")
        assert (await daemon.take("prepare")).ok
        daemon.write("newer")
        assert (await daemon.reloads.reload(ReloadOptions())).ok
        assert not (await daemon.take("apply")).ok
        assert daemon.names == ["newer"]


async def test_change_that_a_reload_would_reject_is_an_objection(daemon, tmp_path) -> None:
    async with daemon.running():
        daemon.write(settings=f'[provider.a]\ntype = "file"\nfile-dir = "{tmp_path}"')
        result = await daemon.take("prepare")
        assert (result.ok, "requires a restart" in result.lines[0]) == (False, True)


async def test_single_instance_checks_and_reloads_itself(daemon) -> None:
    async with daemon.running():
        daemon.write("shop", settings="json-logging = true")
        reply = await daemon.reloads.reload(ReloadOptions(is_cluster_wide=True, is_check=True))
        assert "adds shop.example" in reply.sentences[0]
        assert reply.sentences[1].endswith("takes effect after a restart")
        assert daemon.names == []
        assert (await daemon.reloads.reload(ReloadOptions(is_cluster_wide=True))).ok
        assert daemon.names == ["shop"]


async def test_replica_with_a_lease_explains_the_rollout_instead(daemon) -> None:
    async with daemon.running():
        daemon.write("shop")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                daemon.instance, "config", replace(daemon.instance.config, election="k8s")
            )
            with pytest.raises(CommandRefused, match="helm upgrade"):
                await daemon.reloads.reload(ReloadOptions(is_cluster_wide=True))
        assert daemon.names == []


def test_notify_tables_are_compared_with_the_values_of_their_secrets(tmp_path: Path) -> None:
    def digest(url: str, salt: str = "1") -> str:
        config = ConfigLoader(tmp_path).load('[notify]\nto = ["env:URL"]', environ={"URL": url})
        return digest_other_settings(config, salt)["[notify]"]

    first, second = "jsons://chat.example/a", "jsons://chat.example/b"
    assert digest(first) == digest(first)
    assert len({digest(first), digest(second), digest(first, salt="2")}) == 3
