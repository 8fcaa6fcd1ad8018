"""A real etcd on loopback, in a temporary directory, for the duration of one test.

3.5 is the last release that serves both APIs, and v2 must be enabled. A conftest.py imports the
fixture `start_etcd` from here; its tests are skipped if etcd is not on the PATH.
"""

import json
import shutil
import signal
import ssl
import subprocess
import time
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import pytest

from dnslb.net.tls import TlsFiles, client_context
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program
from tests.system.ports import HOST, free_port


class Etcd:
    """An etcd process, started by the constructor and ended by `stop`.

    ``v2`` and ``gateway`` select its APIs. ``tls`` has its certificate and the CA for client
    certificates. ``peer_ports`` are the peer ports of a cluster in which it is member ``index``;
    the constructor then does not wait for the others.
    """

    def __init__(
        self,
        directory: Path,
        *,
        v2: bool = True,
        gateway: bool = True,
        tls: TlsFiles | None = None,
        client: TlsFiles | None = None,
        peer_ports: Sequence[int] = (),
        index: int = 0,
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        peer_ports = peer_ports or (free_port(),)
        self._port = free_port()
        self.url = f"{'http' if tls is None else 'https'}://{HOST}:{self._port}"
        peer_urls = [f"http://{HOST}:{port}" for port in peer_ports]
        peer_url = peer_urls[index]
        self._flags = [
            *("--data-dir", str(directory / "data"), "--log-level", "error"),
            *("--listen-client-urls", self.url, "--advertise-client-urls", self.url),
            *("--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url),
            *("--name", f"m{index}", "--unsafe-no-fsync"),
            *("--bcrypt-cost", "4"),
            *("--initial-cluster", ",".join(f"m{i}={url}" for i, url in enumerate(peer_urls))),
            f"--enable-v2={str(v2).lower()}",
            f"--enable-grpc-gateway={str(gateway).lower()}",
        ]
        if tls is not None:
            self._flags += ["--cert-file", str(tls.cert), "--key-file", str(tls.key)]
            self._flags += ["--trusted-ca-file", str(tls.ca), "--client-cert-auth"]
        context = ssl.create_default_context() if client is None else client_context(client)
        self._http = httpx.Client(
            base_url=self.url, verify=context, trust_env=False, timeout=WAIT_TIMEOUT_S
        )
        self._process: subprocess.Popen[bytes] | None = None
        self.auth_headers: dict[str, str] = {}
        self._launch()
        if len(peer_ports) == 1:
            self.wait_ready()

    @property
    def port(self) -> int:
        return self._port

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    def start(self) -> None:
        self._launch()
        self.wait_ready()

    def _launch(self) -> None:
        with (self.directory / "log").open("ab") as log:
            self._process = subprocess.Popen(["etcd", *self._flags], stdout=log, stderr=log)

    def wait_ready(self) -> None:
        assert self._process is not None
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while self._process.poll() is None and time.monotonic() < deadline:
            try:
                if self._http.get("/health").json()["health"] == "true":
                    return
            except httpx.TransportError:
                pass
            time.sleep(0.02)
        self.stop()
        pytest.fail(f"etcd did not start:\n{self.log[-3000:]}")

    def stop(self, signum: int = signal.SIGKILL) -> None:
        if self._process is not None:
            self._process.send_signal(signum)
            self._process.wait(timeout=WAIT_TIMEOUT_S)
            self._process = None

    def set_paused(self, paused: bool) -> None:
        """Pause the process, so that connections stay open but get no response."""
        assert self._process is not None
        self._process.send_signal(signal.SIGSTOP if paused else signal.SIGCONT)

    def close(self) -> None:
        if self._process is not None:
            self.set_paused(False)
        self.stop()
        self._http.close()

    def wipe(self) -> None:
        """Delete its data, as if its disk had been replaced."""
        self.stop()
        shutil.rmtree(self.directory / "data")

    # --------------------------------------------------------------------------------------- v2

    def put(self, key: str, value: str) -> None:
        response = self._http.put(
            _v2_key_path(key), data={"value": value}, headers=self.auth_headers
        )
        assert response.status_code in (200, 201), response.text

    def get(self, key: str) -> str | None:
        response = self._http.get(
            _v2_key_path(key), params={"quorum": "true"}, headers=self.auth_headers
        )
        if response.status_code == 404:
            return None
        value: str = response.json()["node"]["value"]
        return value

    def delete(self, key: str) -> None:
        assert self._http.delete(_v2_key_path(key)).status_code == 200

    # --------------------------------------------------------------------------------------- v3

    def call_v3(self, path: str, **body: object) -> dict[str, Any]:
        response = self._http.post(f"/v3/{path}", json=body, headers=self.auth_headers)
        assert response.status_code == 200, response.text
        payload: dict[str, Any] = response.json()
        return payload

    def put_v3(self, key: str, value: str) -> int:
        response = self.call_v3("kv/put", key=_b64(key), value=_b64(value))
        return int(response["header"]["revision"])

    def get_v3(self, key: str) -> str | None:
        kvs = self.call_v3("kv/range", key=_b64(key)).get("kvs", [])
        return b64decode(kvs[0].get("value", "")).decode() if kvs else None

    def delete_v3(self, key: str) -> None:
        self.call_v3("kv/deleterange", key=_b64(key))

    def compact(self, revision: int) -> None:
        self.call_v3("kv/compaction", revision=str(revision), physical=True)


class EtcdStore:
    """One of the APIs of an etcd, as a healthd uses it."""

    def __init__(self, server: Etcd, api: str) -> None:
        self.server = server
        self.api = api

    def put(self, key: str, value: str) -> None:
        (self.server.put if self.api == "v2" else self.server.put_v3)(key, value)

    def get(self, key: str) -> str | None:
        return (self.server.get if self.api == "v2" else self.server.get_v3)(key)

    def delete(self, key: str) -> None:
        (self.server.delete if self.api == "v2" else self.server.delete_v3)(key)

    def put_report(
        self, agent: str, health_by_address: Mapping[str, bool | None], *, age_s: float = 0.0
    ) -> None:
        """Write what Go's healthd writes for an agent's POST; see `report_json`."""
        self.put(agent, report_json(health_by_address, at=time.time() - age_s))


def report_json(health_by_address: Mapping[str, bool | None], *, at: float) -> str:
    """Return the bytes that Go's healthd stores for ip:port → up, down, or None (not checked yet).

    Statuses are maps with sorted keys, without spaces, and with times in whole seconds.
    """
    statuses: list[Mapping[str, object]] = []
    for address, is_healthy in health_by_address.items():
        host, _, port = address.rpartition(":")
        message = "success" if is_healthy else "dial tcp: connection refused"
        statuses.append(
            {
                "DidChange": False,
                "Healthy": bool(is_healthy),
                "IP": "" if is_healthy is None else host,
                "Message": "" if is_healthy is None else message,
                "Port": 0 if is_healthy is None else int(port),
            }
        )
    return json.dumps({"Status": statuses, "Time": int(at)}, separators=(",", ":"))


def report_json_from_list(statuses: Sequence[tuple[str, bool]], *, at: float) -> str:
    """Like `report_json`, for a list in which one ip:port occurs several times."""
    entries = [json.loads(report_json({a: is_up}, at=at))["Status"][0] for a, is_up in statuses]
    return json.dumps({"Status": entries, "Time": int(at)}, separators=(",", ":"))


def _v2_key_path(key: str) -> str:
    return f"/v2/keys/{quote(key, safe='')}"


def _b64(text: str) -> str:
    return b64encode(text.encode()).decode()


type StartEtcd = Callable[..., Etcd]


@pytest.fixture
def start_etcd(tmp_path: Path) -> Iterator[StartEtcd]:
    """Starts servers and ends them all with the test."""
    require_program("etcd")
    servers: list[Etcd] = []

    def start(**options: Any) -> Etcd:
        server = Etcd(tmp_path / f"etcd-{len(servers)}", **options)
        servers.append(server)
        return server

    yield start
    for server in servers:
        server.close()
