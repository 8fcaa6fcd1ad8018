"""The default metrics port takes no application's port, and never moves."""

import socket
from dataclasses import replace

import trio

from dnslb.control.handlers import ControlHandlers
from dnslb.control.metrics.families import Counters
from dnslb.daemon.listeners.local import LocalListeners
from dnslb.net.clock import Clock
from dnslbctl.client import Client
from tests.config.loading import ConfigLoader
from tests.doubles.operations import FakeOperations, make_status
from tests.patience import WAIT_TIMEOUT_S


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
        operations = FakeOperations(make_status())
        handlers = ControlHandlers(operations, operations, listeners.instance_info, Clock())
        async with trio.open_nursery() as nursery:
            await nursery.start(listeners.serve, handlers, handlers)
            reply = await trio.to_thread.run_sync(
                Client(f"{tmp_path}/s", WAIT_TIMEOUT_S).get, "/status"
            )
            listeners.stop_serving()
        await listeners.aclose()
    assert reply.value["port"] == 0
    assert f"port {port} is in use, so dnslb serves no metrics" in caplog.text
