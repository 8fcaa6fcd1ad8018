"""What /readyz reports for an instance that starts with an invalid load balancer."""

from dataclasses import replace
from functools import partial
from pathlib import Path

import httpx
import pytest
import trio

from dnslb.config.load import load_config
from dnslb.daemon.instance import Instance


@pytest.mark.slow
@pytest.mark.parametrize("correction_time", ["never", "during startup", "after startup"])
async def test_ready_once_config_is_corrected(tmp_path: Path, correction_time: str) -> None:
    path = tmp_path / "dnslb.toml"
    valid_toml = (
        'election = "singleton"\ninstance-identifier = "a"\nlisten = "127.0.0.1"\n'
        f'provider = "file"\nfile-dir = "{tmp_path}"\nstate-dir = "{tmp_path}/state"\n'
        f'control-socket = "{tmp_path}/s"\n[lb."www.example.org"]\n'
    )
    load_test_config = partial(load_config, ["--config", str(path)], {})
    with trio.socket.socket() as endpoint_socket:
        await endpoint_socket.bind(("127.0.0.1", 0))
        valid_toml += f'endpoints = ["tcp://127.0.0.1:{endpoint_socket.getsockname()[1]}"]\n'
        path.write_text(f"{valid_toml}ttl = 0\n")
        instance = Instance(replace(load_test_config(is_startup=True), port=0))
        path.write_text(valid_toml)
        async with trio.open_nursery() as nursery, httpx.AsyncClient(trust_env=False) as client:
            nursery.start_soon(instance.run)
            if correction_time == "during startup":
                instance.reconfigure(load_test_config())
            await instance.ready.wait()
            if correction_time == "after startup":
                instance.reconfigure(load_test_config())
            response = await client.get(
                f"http://127.0.0.1:{instance.parts.listeners.instance_info.port}/readyz"
            )
            instance.stop()
    status, text = (
        (503, instance.config.lb_errors[0]) if correction_time == "never" else (200, "ready")
    )
    assert (response.status_code, response.text) == (status, f"{text}\n")
