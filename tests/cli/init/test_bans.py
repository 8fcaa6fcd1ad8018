"""``dnslb init`` provokes at most one refusal from a real Apache, which fail2ban watches."""

import io
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import trustme

from dnslb.cli.init import main
from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.probes import service_probe
from dnslb.cli.init.survey import SurveyedName
from dnslb.model.checks.monitor import HTTP_PORTS
from tests.cli.init.sample_data import BIND_ZONE_LOCATION
from tests.system.ports import HOST, free_port
from tests.system.servers.apache import METHOD_RULE, Apache, running_apache
from tests.system.servers.fail2ban import Jail

pytestmark = pytest.mark.slow

NAMES = [f"s{number}.example.org" for number in range(6)]
"""More names than the five strikes at which the jails ban."""
SCRIPTS = "AddHandler cgi-script .php\n<Directory />\nOptions +ExecCGI\n</Directory>"
"""With this, the jail ``apache-noscript`` counts each request for a missing PHP script."""
DENY_ALL = "<Location />\nRequire all denied\n</Location>\n"
ONLY_FRONT_PAGE = (
    DENY_ALL + '<LocationMatch "^/(index.html)?$">\nRequire all granted\n</LocationMatch>'
)
STOCK_PAGE = "<title>Apache2 Debian Default Page</title>"
"""A page that makes init ask each server for an unknown host."""


def virtual_host(directives: str) -> str:
    return f"<VirtualHost *>\n{directives}\n</VirtualHost>\n"


@pytest.fixture
def start_apache(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Apache]]:
    def start(directives: str, *modules: str, scheme: str = "http") -> Apache:
        apache = stack.enter_context(running_apache(directives, modules))
        for name in HTTP_PORTS:
            monkeypatch.setitem(HTTP_PORTS, name, apache.port if name == scheme else free_port())
        return apache

    with ExitStack() as stack:
        yield start


def run_init(monkeypatch: pytest.MonkeyPatch, *flags: str, path: str = "", port: int = 0) -> None:
    """Run init for `NAMES`, up to its plan. ``port`` applies to every other name."""
    surveys = [
        SurveyedName(name, BIND_ZONE_LOCATION, ExistingRecords((HOST,)), port * (i % 2), path=path)
        for i, name in enumerate(NAMES)
    ]
    monkeypatch.setattr(main, "_look_up_records", lambda *_: (surveys, {}))
    monkeypatch.setattr(main, "_run_plan", lambda *_: 0)
    monkeypatch.setattr(service_probe, "GREETING_WAIT_S", 0.0)
    assert main.run([*NAMES, *flags]) == 0


def error_counts(apache: Apache) -> Counter[str]:
    statuses = (line.rpartition(" ")[2] for line in apache.requests())
    return Counter(status for status in statuses if status >= "400")


def requested_paths(apache: Apache) -> set[str]:
    return {line.split()[2].replace("index.html", "") for line in apache.requests()}


def test_without_consent_only_the_front_page_is_requested(start_apache, monkeypatch, capsys):
    apache = start_apache(f"{SCRIPTS}\n{METHOD_RULE}", "cgi")
    run_init(monkeypatch)
    assert (requested_paths(apache), error_counts(apache)) == ({"/"}, {})
    assert "--guess-paths" in capsys.readouterr().err


@pytest.mark.parametrize("reply", ["", "y"])
def test_terminal_gets_one_question_for_all_names(start_apache, monkeypatch, capsys, reply):
    apache = start_apache("")
    monkeypatch.setattr(main, "is_interactive", lambda: True)
    monkeypatch.setattr(sys, "stdin", io.StringIO(f"{reply}\n"))
    run_init(monkeypatch)
    assert capsys.readouterr().err.count("Try common health paths") == 1
    assert ("/health" in requested_paths(apache)) == (reply == "y")


@pytest.mark.parametrize(
    ("directives", "jail_name", "status", "strikes"),
    [(SCRIPTS, "apache-noscript", "404", 0), (ONLY_FRONT_PAGE, "apache-auth", "403", 1)],
    ids=["scripts", "allow-list"],
)
def test_guesses_for_all_names_end_at_the_first_refusal(
    start_apache, monkeypatch, directives, jail_name, status, strikes
):
    apache = start_apache(directives, "cgi")
    run_init(monkeypatch, "--guess-paths")
    assert error_counts(apache) == {status: 1}
    assert Jail(jail_name, apache.error_log).strikes() == strikes


def test_websites_and_other_ports_of_an_address_share_the_refusal(start_apache, monkeypatch):
    apache = start_apache("")
    run_init(monkeypatch, "--guess-paths", port=apache.port)
    assert error_counts(apache)["404"] == 1


def test_given_path_is_the_only_one_requested(start_apache, monkeypatch):
    apache = start_apache(DENY_ALL + "<Location /up>\nRequire all granted\n</Location>")
    (apache.document_root / "up").write_text("ok")
    run_init(monkeypatch, "--guess-paths", path="/up")
    assert (requested_paths(apache), error_counts(apache)) == ({"/up"}, {})


@pytest.mark.parametrize(("default_certificate", "status"), [("own", "403"), ("other", "421")])
def test_server_that_refuses_unknown_hosts_is_asked_for_one_once(
    start_apache, monkeypatch, tmp_path: Path, default_certificate, status
):
    ca = trustme.CA()
    ca.cert_pem.write_to_path(tmp_path / "ca")
    for file, name in (("own", "*.example.org"), ("other", "example.net")):
        ca.issue_cert(name).private_key_and_cert_chain_pem.write_to_path(tmp_path / file)
    tls = f"SSLEngine on\nSSLCertificateFile {tmp_path}"
    default_host = virtual_host(f"ServerName example.net\n{DENY_ALL}{tls}/{default_certificate}")
    websites = virtual_host(f"ServerAlias *.example.org\n{tls}/own")
    apache = start_apache(default_host + websites, "ssl", scheme="https")
    (apache.document_root / "index.html").write_text(STOCK_PAGE)
    run_init(monkeypatch, "--guess-paths", "--ca", str(tmp_path / "ca"))
    assert error_counts(apache) == {status: 1}
    assert Jail("apache-auth", apache.error_log).strikes() <= 1
