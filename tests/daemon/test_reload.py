"""The reply to a reload."""

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from dnslb.config.load import load_config
from dnslb.control.startup_wait import wait_for_all_names
from dnslb.daemon import reload
from dnslb.daemon.instance import Instance


@pytest.mark.slow
@pytest.mark.parametrize("has_credentials", [True, False])
async def test_reload_says_that_credentials_need_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_credentials: bool
) -> None:
    if has_credentials:
        monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path))
    monkeypatch.setattr(reload, "set_up_logging", lambda **options: None)
    flags = ["--election=singleton", f"--state-dir={tmp_path}", f"--control-socket={tmp_path}/s"]
    load = partial(load_config, flags, {})
    instance = Instance(replace(load(), is_port_explicit=False))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(instance.run)
        await instance.ready.wait()
        reply = await reload.reload(instance, load)
        instance.stop()
    assert reply.ok
    assert any("systemctl restart dnslb" in line for line in reply.sentences) == has_credentials


@pytest.mark.slow
async def test_no_status_after_a_reload_claims_to_have_all_names_without_the_added_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reload, "set_up_logging", lambda **options: None)
    flags = ["--election=singleton", f"--state-dir={tmp_path}", f"--control-socket={tmp_path}/s"]
    instance = Instance(replace(load_config(flags, {}), is_port_explicit=False))
    flags += [f"--lb={name}.example.org=none://192.0.2.1:80" for name in ("www", "api")]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(instance.run)
        await instance.ready.wait()
        assert (await reload.reload(instance, partial(load_config, flags, {}))).ok
        first_status = instance.status.value
        later_status = await wait_for_all_names(instance.status)
        unready_reason = instance.parts.lifecycle.readyz_reason()
        instance.stop()
    assert (first_status.unevaluated_count, bool(first_status.gate)) == (2, True)
    assert len(later_status.loadbalancers) == 2
    assert unready_reason is None
