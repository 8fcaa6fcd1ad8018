"""What an instance stores for its next process when it stops."""

from pathlib import Path

import pytest
import trio

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance
from dnslb.daemon.notify.notifier_store import NotifierStore
from dnslb.election.singleton import SlotFile
from dnslb.incidents.hold_down import SAMPLE_S
from dnslb.net.clock import Clock
from tests.election.stored.record import extract, release_dir
from tests.patience import WAIT_TIMEOUT_S
from tests.system.ports import free_port

ALERT_KEY = "all-down www.example.org"


@pytest.mark.slow
async def test_clean_stop_stores_the_hold_down_of_a_critical_alert(tmp_path: Path) -> None:
    path = tmp_path / "dnslb.toml"
    path.write_text(
        'election = "singleton"\ninstance-identifier = "a"\nport = 0\n'
        f'provider = "file"\nfile-dir = "{tmp_path}"\nstate-dir = "{tmp_path}/state"\n'
        f'control-socket = "{tmp_path}/s"\n'
        f'[lb]\n"www.example.org" = ["tcp://127.0.0.1:{free_port()}"]\n'
    )
    instance = Instance(load_config(["--config", str(path)], {}, is_startup=True))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(instance.run)
        await instance.ready.wait()
        hold_down = instance.parts.alerting.notifier.tracker.hold_down
        for _ in range(round(WAIT_TIMEOUT_S / SAMPLE_S)):
            await trio.sleep(SAMPLE_S)
            if ALERT_KEY in hold_down.to_stored(Clock().now()):
                break
        instance.stop()
    state = await NotifierStore(tmp_path / "state/notified.json").read()
    assert ALERT_KEY in state.hold_downs


async def test_instance_that_could_not_store_its_start_stops_without_writing(
    tmp_path: Path,
) -> None:
    state_path = extract(release_dir("0.13.0"), "state.json", tmp_path)
    old_value = SlotFile(state_path).read()
    (tmp_path / "state.json.before-format-4").mkdir()
    path = tmp_path / "dnslb.toml"
    path.write_text(
        'election = "singleton"\ninstance-identifier = "a"\nport = 0\n'
        f'provider = "file"\nfile-dir = "{tmp_path}"\nstate-dir = "{tmp_path}"\n'
        f'control-socket = "{tmp_path}/s"\n'
        '[lb]\n"www.example.org" = ["none://192.0.2.1:80"]\n'
    )
    instance = Instance(load_config(["--config", str(path)], {}, is_startup=True))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(instance.run)
        await instance.ready.wait()
        instance.stop()
    assert SlotFile(state_path).read() == old_value
