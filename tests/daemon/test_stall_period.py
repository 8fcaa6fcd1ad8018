"""The daemon measures short event loop stalls only where they could shorten `down-after`."""

from __future__ import annotations

from pathlib import Path

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance
from dnslb.model.votes.health import STALL_S


async def test_idle_loop_is_watched_closely_only_with_down_after(tmp_path: Path) -> None:
    def period_s(policy: str) -> float:
        path = tmp_path / "dnslb.toml"
        path.write_text(
            f'election = "singleton"\nstate-dir = "{tmp_path}"\nprovider = "file"\n'
            f'file-dir = "{tmp_path}"\n'
            f'[lb."www.example.org"]\nendpoints = ["tcp://127.0.0.1:1"]\n{policy}\n'
        )
        return Instance(load_config(["--config", str(path)], {}, at_start=True)).stalls.period_s

    assert period_s("down-after = 5") < STALL_S < period_s("")
