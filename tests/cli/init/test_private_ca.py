"""``dnslb init --ca``, and a warning that many names get."""

import tomllib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
import trustme

from dnslb.cli.init import main
from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.probes import service_probe
from dnslb.cli.init.survey import SurveyedName
from dnslb.errors import DnslbError
from dnslb.model.checks.monitor import HTTP_PORTS
from tests.cli.init.sample_data import BIND_ZONE_LOCATION
from tests.sources.prober import endpoints

pytestmark = pytest.mark.slow

type Capture = pytest.CaptureFixture[str]
NAMES = [f"n{index}.example.org" for index in range(8)]
RECORDS = ExistingRecords(("127.0.0.1",))


@pytest.fixture
def ca(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> trustme.CA:
    """A CA in ca.pem that the system does not trust."""
    monkeypatch.chdir(tmp_path)
    trustme.CA().cert_pem.write_to_path("system.pem")
    monkeypatch.setenv("SSL_CERT_FILE", "system.pem")
    authority = trustme.CA()
    authority.cert_pem.write_to_path("ca.pem")
    return authority


async def serve_page(stream: trio.abc.Stream) -> None:
    await stream.receive_some()
    await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok")


@asynccontextmanager
async def https_server(ca: trustme.CA) -> AsyncIterator[int]:
    context = endpoints.make_server_tls_context(ca.issue_cert(*NAMES))
    async with endpoints.run_endpoint(serve_page, context) as port:
        yield port


async def run_init(
    monkeypatch: pytest.MonkeyPatch, surveys: list[SurveyedName], *flags: str
) -> None:
    monkeypatch.setattr(main, "_look_up_records", lambda *_: (surveys, {}))
    monkeypatch.setattr(main, "_run_plan", lambda *_: 0)
    assert await trio.to_thread.run_sync(main.run, [*(s.name for s in surveys), *flags]) == 0


async def run_init_for_websites(
    monkeypatch: pytest.MonkeyPatch, ca: trustme.CA, names: list[str], *flags: str
) -> None:
    async with https_server(ca) as port:
        with endpoints.refusing_port() as closed_port:
            monkeypatch.setitem(HTTP_PORTS, "https", port)
            monkeypatch.setitem(HTTP_PORTS, "http", closed_port)
            surveys = [SurveyedName(name, BIND_ZONE_LOCATION, RECORDS) for name in names]
            await run_init(monkeypatch, surveys, *flags)


async def test_ca_verifies_websites_and_is_written_once(
    monkeypatch: pytest.MonkeyPatch, ca: trustme.CA, tmp_path: Path, capsys: Capture
) -> None:
    await run_init_for_websites(monkeypatch, ca, NAMES[:2], "--ca", "ca.pem")
    text, report = capsys.readouterr()
    assert tomllib.loads(text)["ca"] == str(tmp_path / "ca.pem")
    assert text.count("ca.pem") == 1
    assert all(f"https://{name}" in report for name in NAMES[:2])
    assert "certificate" not in report


async def test_ca_verifies_a_service_on_another_port(
    monkeypatch: pytest.MonkeyPatch, ca: trustme.CA, capsys: Capture
) -> None:
    monkeypatch.setattr(service_probe, "GREETING_WAIT_S", 0.0)
    monkeypatch.setattr(service_probe, "LATE_GREETING_WAIT_S", 0.0)
    async with https_server(ca) as port:
        survey = SurveyedName(NAMES[0], BIND_ZONE_LOCATION, RECORDS, port)
        await run_init(monkeypatch, [survey], "--ca", "ca.pem")
    assert f'"https://127.0.0.1:{port}/' in capsys.readouterr().out


async def test_untrusted_ca_of_many_names_is_one_warning(
    monkeypatch: pytest.MonkeyPatch, ca: trustme.CA, capsys: Capture
) -> None:
    await run_init_for_websites(monkeypatch, ca, NAMES)
    text, report = capsys.readouterr()
    (warning,) = (line for line in report.splitlines() if line.startswith("warning"))
    assert warning.startswith(f"warning: for each NAME in {', '.join(NAMES)}: ")
    assert "run dnslb init with --ca FILE" in warning
    assert text.count("/path/to/ca.pem") == 1
    assert list(tomllib.loads(text)["lb"]) == NAMES


@pytest.mark.parametrize("content", [None, "not a certificate"])
def test_unusable_ca_is_reported_before_any_lookup(tmp_path: Path, content: str | None) -> None:
    if content is not None:
        (tmp_path / "ca.pem").write_text(content)
    with pytest.raises(DnslbError, match=r"^--ca: .*ca\.pem"):
        main.run([NAMES[0], "--ca", str(tmp_path / "ca.pem")])
