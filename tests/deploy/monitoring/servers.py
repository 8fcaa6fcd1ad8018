"""A real Prometheus and Alertmanager with the manual's settings, and a webhook receiver."""

import json
import re
import shutil
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Iterable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.repository import ROOT
from tests.system.ports import free_port

RULES_FILE = ROOT / "docs/deploy/prometheus/dnslb.rules.yml"
DASHBOARD_FILE = ROOT / "docs/deploy/grafana/dnslb.json"
MANUAL = ROOT / "docs/install/README.md"


def load_manual_example(file_name: str) -> Any:
    """Return the manual's example of this file."""
    (block,) = re.findall(rf"```yaml\n# {re.escape(file_name)}\n([^`]*)```", MANUAL.read_text())
    return yaml.safe_load(block)


class WebhookReceiver:
    """Accepts webhooks, and keeps the JSON bodies for each path."""

    def __init__(self) -> None:
        requests: list[tuple[str, Any]] = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                requests.append((self.path, json.loads(body)))
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                """Log nothing."""

        self.requests = requests
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def bodies_for_path(self, path: str) -> list[Any]:
        return [body for request_path, body in self.requests if request_path == path]

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()


class _ServerProcess:
    def __init__(self, program: str, directory: Path, config: object, *flags: str) -> None:
        require_program(program)
        directory.mkdir(exist_ok=True)
        (directory / "config.yml").write_text(yaml.safe_dump(config))
        self.address = f"127.0.0.1:{free_port()}"
        command = [program, "--config.file=config.yml", f"--web.listen-address={self.address}"]
        with (directory / "log").open("w") as log:
            self._process = subprocess.Popen([*command, *flags], cwd=directory, stderr=log)
        for has_time_left in poll_attempts():
            if self._is_ready():
                return
            if not has_time_left or self._process.poll() is not None:
                self.close()
                pytest.fail((directory / "log").read_text())

    def _is_ready(self) -> bool:
        try:
            self._get("/-/ready")
        except OSError:
            return False
        return True

    def _get(self, path: str) -> bytes:
        try:
            with urllib.request.urlopen(
                f"http://{self.address}{path}", timeout=WAIT_TIMEOUT_S
            ) as response:
                return response.read()
        except urllib.error.HTTPError as error:
            with error:
                raise OSError(f"{path}: {error.read().decode()}") from None

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


class Alertmanager(_ServerProcess):
    """Sends the notifications for each of the manual's receivers to that path of ``url``."""

    def __init__(self, directory: Path, url: str) -> None:
        config = load_manual_example("alertmanager.yml")
        for receiver in config["receivers"]:
            for webhook in receiver["webhook_configs"]:
                webhook["url"] = f"{url}/{receiver['name']}"
        flags = ("--storage.path=data", "--cluster.listen-address=")
        super().__init__("prometheus-alertmanager", directory, config, *flags)


class Prometheus(_ServerProcess):
    """Scrapes dnslb at ``ports``. ``settings`` replace top-level keys of the manual's example."""

    def __init__(
        self,
        directory: Path,
        ports: Iterable[int],
        alertmanager: Alertmanager | None,
        **settings: object,
    ) -> None:
        config = load_manual_example("prometheus.yml") | settings
        (job,) = config["scrape_configs"]
        job["static_configs"][0]["targets"] = [f"127.0.0.1:{port}" for port in ports]
        (alerting_config,) = config["alerting"]["alertmanagers"]
        alerting_config["static_configs"][0]["targets"] = (
            [alertmanager.address] if alertmanager else []
        )
        directory.mkdir()
        shutil.copy(RULES_FILE, directory / config["rule_files"][0])
        super().__init__("prometheus", directory, config, "--storage.tsdb.path=data")

    def call_api(self, path: str, **parameters: object) -> Any:
        reply = json.loads(self._get(f"/api/v1/{path}?{urllib.parse.urlencode(parameters)}"))
        assert not reply.get("warnings"), reply
        return reply["data"]

    def query(self, expr: str) -> list[dict[str, str]]:
        """Return the labels of the series that an expression has now."""
        return [series["metric"] for series in self.call_api("query", query=expr)["result"]]

    def query_range(self, expr: str) -> list[dict[str, str]]:
        """Return the labels of the series that an expression had in the last ten minutes."""
        now = time.time()
        data = self.call_api("query_range", query=expr, start=now - 600, end=now, step=5)
        return [series["metric"] for series in data["result"]]

    def fetch_rule_errors(self) -> list[str]:
        rules = (rule for group in self.call_api("rules")["groups"] for rule in group["rules"])
        return [f"{rule['name']}: {rule['lastError']}" for rule in rules if "lastError" in rule]
