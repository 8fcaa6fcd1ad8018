"""No error quotes a file with credentials, and a replaced one is used without a failure."""

import logging
import random
import traceback
from base64 import b64decode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from dnslb.daemon.notify.delivery import signature_headers
from dnslb.errors import DnslbError
from dnslb.net.kubernetes import reloading_connection
from tests.credentials.damage import OLD, damaged, leaking_lines
from tests.credentials.files import FILES, provider_client, receiver_client
from tests.credentials.installation import NEW, Installation
from tests.doubles.threaded_server import serve_in_thread
from tests.patience import WAIT_TIMEOUT_S

pytestmark = pytest.mark.slow


class Handler(BaseHTTPRequestHandler):
    """Records which secret each request has, and rejects the revoked one."""

    def do_GET(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        secret = next((one for one in (OLD, NEW) if self._has_secret(one, body)), "")
        self.server.secrets.append(secret)
        self.send_response(403 if secret == self.server.revoked else 200)
        self.end_headers()

    def do_POST(self):
        self.do_GET()

    def _has_secret(self, secret, body):
        headers = self.headers
        if signature := headers["webhook-signature"]:
            timestamp = int(headers["webhook-timestamp"])
            expected = signature_headers(b64decode(secret), headers["webhook-id"], timestamp, body)
            return signature == expected["webhook-signature"]
        scheme, _, login = headers.get("Authorization", "").partition(" ")
        return secret in (
            b64decode(login).decode() if scheme == "Basic" else f"{self.path} {headers}"
        )

    def log_message(self, *_):
        pass


@pytest.fixture
def installation(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setattr(reloading_connection, "RELOAD_WAIT_S_MAX", WAIT_TIMEOUT_S)
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.secrets = []
    server.revoked = None
    with serve_in_thread(server):
        yield Installation(tmp_path, server)


@pytest.mark.parametrize("name", FILES)
def test_error_never_quotes_a_damaged_file(name, installation, caplog, capfd):
    caplog.set_level(logging.DEBUG, "dnslb")
    file = FILES[name]
    installation.write(file, OLD)
    installation.load_config(file)
    content = installation.path.read_bytes()
    outputs = set()
    seed_count = 8 if name == "receiver" else 120  # Each URL needs an Apprise process.
    for seed in range(seed_count):
        installation.path.write_bytes(damaged(content, random.Random(seed)))
        caplog.clear()
        output = ""
        try:
            if file.load:
                file.load(installation.path)
            else:
                output = str(installation.load_config(file).warnings)
        except DnslbError as error:
            output = "".join(traceback.format_exception(error))
        output += caplog.text + "".join(capfd.readouterr())
        assert leaking_lines(output, installation.values["key"]) == [], seed
        outputs.add(output)
    assert len(outputs) > 1, "no damage was noticed"
    assert installation.server.secrets == []


@pytest.mark.parametrize("name", [name for name, file in FILES.items() if file.client])
async def test_replacement_is_used_by_the_next_call_unless_it_is_unreadable(
    name, installation, caplog
):
    file = FILES[name]
    server = installation.server
    is_provider = file.client is provider_client
    installation.write(file, OLD)
    async with file.client(installation.load_config(file), installation.path) as call:
        await call()
        installation.write(file, NEW)
        if is_provider:  # It switches when its server does, within one call.
            server.revoked = OLD
        await call()
        assert server.secrets == ([OLD, OLD, NEW] if is_provider else [OLD, NEW])
        assert caplog.messages == []
        installation.path.write_bytes(b"\xff")
        if is_provider:
            server.revoked = NEW
        server.secrets.clear()
        await call()
        assert server.secrets == [NEW]
    (warning,) = caplog.messages
    assert "keeping the" in warning
    assert str(installation.path) in warning


@pytest.mark.parametrize(
    "name", ["receiver", "webhook", "webhook token", "webhook signing key", "heartbeat"]
)
async def test_invalid_replacement_is_reported_once_and_not_used(name, installation, caplog):
    file = FILES[name]
    installation.write(file, OLD)
    async with file.client(installation.load_config(file), installation.path) as call:
        installation.write(file, f"{NEW}\nmore")
        await call()
        await call()
    assert installation.server.secrets == [OLD, OLD]
    (warning,) = caplog.messages
    assert str(installation.path) in warning
    assert NEW not in warning


async def test_receiver_that_becomes_a_pager_gets_no_failover(installation, monkeypatch):
    sent_urls = []

    async def send_message(url, *_):
        sent_urls.append(url)

    monkeypatch.setattr("dnslb.daemon.notify.delivery.send_message", send_message)
    installation.write(FILES["receiver"], OLD)
    async with receiver_client(installation.load_config(FILES["receiver"]), None) as call:
        for scheme in ("ntfy", "pagerduty"):
            installation.path.write_text(f"{scheme}://{NEW}")
            assert await call()
    assert sent_urls == [f"ntfy://{NEW}"]
