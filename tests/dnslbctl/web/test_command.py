"""The options of `dnslbctl web`, its HTTP server, and the file of the public page."""

import gzip
import os
import socket
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from dnslbctl.cli import parse_args
from dnslbctl.errors import Failed
from dnslbctl.web.html.document import GENERATOR_TAG
from dnslbctl.web.options import ServerOptions, parse_options
from dnslbctl.web.public_file import PublicFile
from dnslbctl.web.server import PageServer
from tests.dnslbctl.shared_servers import labelled_names, serving
from tests.patience import WAIT_TIMEOUT_S


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("", ("127.0.0.1", 8081, set())),
        ("--listen 9000", ("127.0.0.1", 9000, set())),
        ("--listen :9000", ("127.0.0.1", 9000, set())),
        ("--listen localhost:9000", ("127.0.0.1", 9000, set())),
        ("--listen [::1]:9000", ("::1", 9000, set())),
        ("--listen 0.0.0.0:9000 --yes", ("0.0.0.0", 9000, set())),
        ("--host A.example,b. --host c", ("127.0.0.1", 8081, {"a.example", "b", "c"})),
    ],
)
def test_page_listens_on_loopback_unless_the_user_insists(arguments, expected):
    assert parse_options(parse_args(["web", *arguments.split()])) == ServerOptions(*expected)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--listen 0.0.0.0:8081", "not a loopback address"),
        ("--listen [::]:8081", "add --yes"),
        ("--listen 127.0.0.1", "expected a port, or an IP address and a port"),
        ("--listen 70000", "expected a port"),
        ("--listen example.org:80", "expected a port"),
        ("--host example.org:443", "without a port"),
        ("--to f", "--to requires --public"),
        ("--label a=b", "require --public"),
        ("www.example.org", "require --public"),
        ("--json", "no JSON output"),
        ("--public --to f", "requires the names to show, or --label"),
        ("--public --label a=b", "requires --to"),
        ("--public --label a --to f", "expected KEY=VALUE"),
        ("--public www --label a=b --to f", "not both"),
        ("--public www --to f --listen 80", "does not take --listen"),
    ],
)
def test_wrong_options_get_one_error(cli, arguments, message):
    exit_code, stderr = cli.run_ctl_expecting_error("web", *arguments.split())
    assert (exit_code, message in stderr) == (2, True), stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("n000", "no load balancer has the full name n000;"),
        ("n001.example.org n0000.example.org", "n0000.example.org; did you mean n000.example.org?"),
        ("--label tier=bronze", "no name has the labels tier=bronze"),
    ],
)
def test_public_page_is_not_written_for_names_that_do_not_exist(cli, tmp_path, arguments, message):
    path = tmp_path / "index.html"
    with serving(labelled_names(2), tmp_path / "s") as served:
        options = ("--socket", str(served.daemon.path), "--public", "--to", str(path))
        exit_code, stderr = cli.run_ctl_expecting_error("web", *options, *arguments.split())
    assert (exit_code, message in stderr, path.exists()) == (1, True, False), stderr


def test_port_in_use_is_reported(cli):
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        exit_code, stderr = cli.run_ctl_expecting_error("web", "--listen", str(port))
    assert exit_code == 1
    assert f"127.0.0.1:{port}: Address already in use; choose another port with --listen" in stderr


@pytest.fixture(scope="module")
def request_page():
    def send(method="GET", path="/", **headers):
        address = urlsplit(server.url).netloc
        with closing(HTTPConnection(address, timeout=WAIT_TIMEOUT_S)) as connection:
            connection.request(
                method, path, headers={k.replace("_", "-"): v for k, v in headers.items()}
            )
            response = connection.getresponse()
            return response.status, response.read(), response.headers

    with closing(PageServer(ServerOptions("127.0.0.1", 0, frozenset(["dns.example"])))) as server:
        server.publish("the page")
        yield send


@pytest.mark.parametrize("host", ["localhost:1", "192.0.2.1", "[::1]:8081", "DNS.example.:443"])
def test_addresses_localhost_and_given_names_get_the_page(request_page, host):
    assert request_page(Host=host)[:2] == (200, b"the page")


@pytest.mark.parametrize("host", ["other.example", "127.0.0.1.other.example", "a.dns.example", ""])
def test_other_host_names_are_refused(request_page, host):
    status, body, _ = request_page(Host=host)
    assert (status, b"--host NAME" in body) == (421, True)


def test_only_the_page_can_be_requested(request_page):
    assert request_page(path="/v1/status")[0] == 404
    assert request_page("POST")[0] == 405
    assert request_page("HEAD")[:2] == (200, b"")
    assert request_page(path="/?q=shop")[:2] == (200, b"the page")


def test_page_is_compressed_and_never_cached(request_page):
    _, body, headers = request_page(Accept_Encoding="gzip, br")
    assert (gzip.decompress(body), headers["Cache-Control"]) == (b"the page", "no-store")
    assert headers["Content-Security-Policy"].startswith("default-src 'none'; script-src 'sha256-")


def test_public_file_is_readable_by_all_whatever_the_umask(tmp_path):
    path = tmp_path / "index.html"
    previous_umask = os.umask(0o077)
    try:
        PublicFile(str(path)).publish(GENERATOR_TAG)
        PublicFile(str(path)).publish("after a restart")
    finally:
        os.umask(previous_umask)
    assert (path.stat().st_mode & 0o777, path.read_text()) == (0o644, "after a restart")
    assert [*tmp_path.iterdir()] == [path]


def test_public_file_replaces_nothing_else(tmp_path):
    (tmp_path / "index.html").write_text("<h1>our shop</h1>")
    with pytest.raises(Failed, match="exists, and dnslbctl web did not write it"):
        PublicFile(str(tmp_path / "index.html"))
    with pytest.raises(Failed, match="is not a regular file"):
        PublicFile(str(tmp_path))


def test_only_the_first_failed_write_ends_the_command(tmp_path, capsys):
    directory = tmp_path / "status"
    file = PublicFile(str(directory / "index.html"))
    with pytest.raises(Failed, match="status must be a writable directory"):
        file.publish("0")
    directory.mkdir()
    file.publish("1")
    directory.rename(tmp_path / "moved")
    file.publish("2")
    file.publish("3")
    directory.mkdir()
    file.publish("4")
    failure, recovery = capsys.readouterr().err.splitlines()
    assert failure.endswith("No such file or directory; retrying")
    assert recovery.endswith("is being written again")
    assert (directory / "index.html").read_text() == "4"
