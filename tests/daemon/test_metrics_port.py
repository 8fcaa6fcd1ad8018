"""The default metrics port takes no application's port, and never moves."""

import socket
from dataclasses import replace

from dnslb.control.metrics.families import Counters
from dnslb.daemon.listeners.local import LocalListeners
from dnslb.net.clock import Clock
from tests.config.loading import ConfigLoader


def test_only_the_flags_of_the_go_program_default_to_8080(tmp_path):
    loader = ConfigLoader(tmp_path)
    assert loader.load().port == 8080
    assert loader.load("debug = false").port == 3649


async def test_daemon_has_no_metrics_if_the_default_port_is_in_use(tmp_path, caplog):
    with socket.create_server(("127.0.0.1", 0)) as other_program:
        port = other_program.getsockname()[1]
        config = ConfigLoader(tmp_path).load(f'control-socket = "{tmp_path}/s"')
        listeners = LocalListeners(replace(config, port=port), Counters(), Clock(), fenced=False)
        await listeners.open()
        await listeners.aclose()
    assert listeners.instance_info.port == 0
    assert f"port {port} is in use, so dnslb serves no metrics" in caplog.text
