"""A running daemon notifies the operator of alerts that need attention."""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.system.harness import DaemonHarness

pytestmark = pytest.mark.slow


@pytest.fixture
def heartbeat_server() -> Iterator[tuple[str, list[str]]]:
    """Provide the URL of a server, and the paths that were requested."""
    requested_paths: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            requested_paths.append(self.path)
            self.send_response(200)
            self.end_headers()

        def log_message(self, *args: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/s3cret", requested_paths
        server.shutdown()


@pytest.mark.smoke
def test_outage_runs_the_notify_command(
    tmp_path: Path, heartbeat_server: tuple[str, list[str]]
) -> None:
    instance = DaemonHarness(tmp_path)
    url, requested_paths = heartbeat_server
    output_file = tmp_path / "heard"
    command = f"sh -c 'cat > {output_file}.new; mv {output_file}.new {output_file}'"
    with instance.config.open("a") as file:
        file.write(f'[notify]\ncommand = "{command}"\nheartbeat = "{url}"\n')
    for endpoint in instance.endpoints:
        endpoint.down()
    try:
        instance.start()
        instance.wait(output_file.exists)
        message = json.loads(output_file.read_text())
        assert (message["state"], message["severity"]) == ("firing", "critical")
        assert message["problems"][0]["kind"] == "outage"
        instance.wait(lambda: "notification sent (firing): outage (" in instance.log)
        instance.wait(lambda: message["id"] in instance.ctl("status").stdout)
        instance.wait(lambda: "/s3cret" in requested_paths)
        assert "s3cret" not in instance.log
    finally:
        instance.close()


@pytest.mark.long
def test_failover_is_notified_on_request_under_the_installations_name(tmp_path: Path) -> None:
    instance, output_file = DaemonHarness(tmp_path), tmp_path / "heard"
    command = f"sh -c 'cat > {output_file}.new; mv {output_file}.new {output_file}'"
    with instance.config.open("a") as file:
        file.write(f'[notify]\ncommand = "{command}"\nfailovers = true\ninstallation = "eu"\n')
    try:
        instance.start()
        instance.wait_octets("1", "2")
        instance.endpoints[0].down()
        instance.wait(output_file.exists)
        text = json.loads(output_file.read_text())["text"]
        headline, change = text.splitlines()
        assert headline.startswith("failover: 192.0.2.1 failed (")
        assert headline.endswith("withdrawn from www.example.org; 1 address remains [eu]")
        assert change == "failover of www.example.org A: withdrew 192.0.2.1"
    finally:
        instance.close()


def test_invalid_url_is_reported_and_stops_neither_startup_nor_failover(tmp_path: Path) -> None:
    instance = DaemonHarness(tmp_path)
    with instance.config.open("a") as file:
        file.write('[notify]\nto = ["env:UNSET", "tgram://1:s3cretS3cret"]\n')
    try:
        instance.start()
        instance.wait_octets("1", "2")
        instance.endpoints[0].down()
        instance.wait_octets("2")
        reason = "receiver 2 (Telegram) has an invalid URL"
        instance.wait(lambda: reason in json.dumps(instance.json("status")))
        result = instance.ctl("reload")
        assert result.returncode != 0
        assert reason in result.stdout + result.stderr
        assert "s3cret" not in f"{instance.log} {instance.json('status')} {result}"
    finally:
        instance.close()
