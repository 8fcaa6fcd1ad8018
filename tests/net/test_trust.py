"""Every client, also a library's, trusts what curl trusts, or else only its configured CA."""

import inspect
import json
import re
import ssl
import subprocess
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import httpx
import pytest
import requests
import urllib3

from dnslb.errors import ProviderError
from dnslb.net import library_tls, trust
from dnslb.net.messaging.client import send_message
from dnslb.net.tls import TlsFiles, client_context
from dnslb.providers.octodns.provider import OctodnsProvider
from dnslb.providers.route53.credentials import AwsSigner
from dnslbctl.tls import Credentials
from tests import repository
from tests.doubles.openssl_ca import OpensslAuthority
from tests.net.messaging.messages import PAGE
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program

HOST = "127.0.0.1"
AWS_CREDENTIALS = {
    "AccessKeyId": "ASIAFAKE",
    "SecretAccessKey": "fake",
    "Token": "fake",
    "Expiration": "2100-01-01T00:00:00Z",
}


class Server(HTTPServer):
    """An HTTPS server with a certificate from a private CA, which counts its requests."""

    def __init__(self, authority: OpensslAuthority) -> None:
        super().__init__((HOST, 0), Handler)
        self.authority = authority
        self.files = authority.issue(HOST, name="server")
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(self.files.cert, self.files.key)
        self.socket = self.context.wrap_socket(self.socket, server_side=True)
        self.address = f"{HOST}:{self.server_port}"
        self.url = f"https://{self.address}/"
        self.request_count = 0

    def server_bind(self) -> None:
        """Bind without looking up the host's name."""
        self.socket.bind(self.server_address)
        self.server_port = self.socket.getsockname()[1]

    def is_reached_by(self, client: Client, ca: Path | None = None) -> bool:
        """Return whether the client's request arrives, which it does only after a handshake."""
        count_before = self.request_count
        with suppress(Exception):  # Each library has its own errors.
            client(self, ca and str(ca))
        return self.request_count > count_before


class Handler(BaseHTTPRequestHandler):
    def respond(self) -> None:
        self.server.request_count += 1
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = json.dumps(AWS_CREDENTIALS).encode()
        self.send_response(403 if self.command == "CONNECT" else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_CONNECT = respond  # noqa: N815

    def log_message(self, *_arguments: object) -> None:
        pass


type Client = Callable[[Server, str | None], object]
"""Sends a request to the server, with a configured CA file or without one."""


def get_with_context(server: Server, context: ssl.SSLContext) -> None:
    with closing(HTTPSConnection(server.address, context=context)) as connection:
        connection.request("GET", "/")
        connection.getresponse().read()


def dnslb_client(server: Server, ca: str | None) -> None:
    get_with_context(server, client_context(TlsFiles(ca and Path(ca))))


def default_context_client(server: Server, ca: str | None) -> None:
    get_with_context(server, ssl.create_default_context(cafile=ca))


def urllib_client(server: Server, ca: str | None) -> None:
    context = ssl.create_default_context(cafile=ca) if ca else None
    urllib.request.build_opener(urllib.request.HTTPSHandler(context=context)).open(
        server.url
    ).close()


def httpx_client(server: Server, ca: str | None) -> None:
    httpx.get(server.url, verify=ssl.create_default_context(cafile=ca) if ca else True)


def requests_client(server: Server, ca: str | None) -> None:
    requests.get(server.url, verify=ca or True, timeout=WAIT_TIMEOUT_S)


def https_proxy_client(server: Server, ca: str | None) -> None:
    proxies = {"https": server.url}
    requests.get(server.url, verify=ca or True, proxies=proxies, timeout=WAIT_TIMEOUT_S)


def botocore_client(server: Server, ca: str | None) -> None:
    from botocore.awsrequest import AWSRequest
    from botocore.httpsession import URLLib3Session

    with closing(URLLib3Session(verify=ca or True)) as session:
        session.send(AWSRequest("GET", server.url).prepare())


def kubernetes_client(server: Server, ca: str | None, proxy: str | None = None) -> None:
    from dnslb.net.kubernetes.client_config import load_kubeconfig

    cluster = {"server": server.url, "certificate-authority": ca, "proxy-url": proxy}
    config = {
        "current-context": "x",
        "contexts": [{"name": "x", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": cluster}],
        "users": [{"name": "u", "user": {"token": "fake"}}],
    }
    (path := server.authority.directory / "kubeconfig").write_text(json.dumps(config))
    with load_kubeconfig(path).open_pool(1, []) as pool:
        pool.request("GET", server.url, retries=False)


def kubernetes_proxy_client(server: Server, ca: str | None) -> None:
    kubernetes_client(server, ca, proxy=server.url)


def curl_client(server: Server, _ca: str | None) -> None:
    subprocess.run([require_program("curl"), server.url], capture_output=True, check=True)


every_client = pytest.mark.parametrize(
    "client",
    [
        dnslb_client,
        default_context_client,
        urllib_client,
        httpx_client,
        requests_client,
        https_proxy_client,
        pytest.param(botocore_client, marks=pytest.mark.slow),
        pytest.param(kubernetes_client, marks=pytest.mark.slow),
        pytest.param(kubernetes_proxy_client, marks=pytest.mark.slow),
    ],
)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server(OpensslAuthority(tmp_path_factory.mktemp("trust") / "company")) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.fixture(scope="module")
def other_ca(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return OpensslAuthority(tmp_path_factory.mktemp("trust") / "other").ca_file


@pytest.fixture(scope="module")
def hashed_directory(server: Server) -> Path:
    return server.authority.make_hashed_directory()


@pytest.fixture
def system_bundle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The path of the system's bundle, which does not exist yet. No variable overrides it."""
    for name in trust.TRUST_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(trust, "_SYSTEM_BUNDLES", (str(tmp_path / "none"), str(tmp_path / "ca")))
    monkeypatch.setattr(trust, "_SYSTEM_DIRECTORY", str(tmp_path / "certs"))
    return tmp_path / "ca"


@pytest.fixture(autouse=True)
def _original_libraries(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Start with unchanged libraries, and undo what the test does to them."""

    def forget_changes() -> None:
        library_tls.configure_urllib3.cache_clear()
        library_tls.configure_standard_library.cache_clear()

    connection_class = urllib3.connection.HTTPSConnection
    monkeypatch.setattr(connection_class, "connect", inspect.unwrap(connection_class.connect))
    for name in ("create_default_context", "_create_default_https_context"):
        monkeypatch.setattr(ssl, name, getattr(ssl, name))
    forget_changes()
    yield
    forget_changes()


@pytest.fixture
def _configured_libraries() -> None:
    """Configure the libraries as a worker does."""
    library_tls.configure_urllib3()
    library_tls.configure_standard_library()


def set_pythons_bundle(monkeypatch: pytest.MonkeyPatch, bundle: Path) -> None:
    """Give Python its own list of CAs, as conda-forge's has."""
    paths = ssl.get_default_verify_paths()._replace(
        openssl_cafile=str(bundle), openssl_capath=str(bundle.with_name("no-certs"))
    )
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)


def test_pythons_default_context_rejects_the_ca_of_these_tests(server: Server) -> None:
    with pytest.raises(ssl.SSLCertVerificationError, match="key usage"):
        default_context_client(server, str(server.files.ca))


@every_client
@pytest.mark.usefixtures("_configured_libraries")
def test_client_without_a_ca_follows_the_system_bundle(
    client: Client, server: Server, other_ca: Path, system_bundle: Path
) -> None:
    system_bundle.write_text(other_ca.read_text())
    assert not server.is_reached_by(client)
    system_bundle.write_text(other_ca.read_text() + server.files.ca.read_text())
    assert server.is_reached_by(client)


@every_client
@pytest.mark.usefixtures("_configured_libraries")
def test_client_with_a_ca_trusts_only_that_ca(
    client: Client, server: Server, other_ca: Path, system_bundle: Path
) -> None:
    system_bundle.write_text(server.files.ca.read_text())
    assert not server.is_reached_by(client, other_ca)
    system_bundle.write_text(other_ca.read_text())
    assert server.is_reached_by(client, server.files.ca)


@pytest.mark.slow
@pytest.mark.parametrize("name", trust.TRUST_VARIABLES)
@pytest.mark.parametrize("client", [curl_client, dnslb_client, requests_client, httpx_client])
@pytest.mark.usefixtures("_configured_libraries")
def test_variables_of_curl_add_a_ca(
    client: Client,
    name: str,
    server: Server,
    hashed_directory: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for other_name in trust.TRUST_VARIABLES:
        monkeypatch.delenv(other_name, raising=False)
    assert not server.is_reached_by(client)
    monkeypatch.setenv(name, str(hashed_directory if name == "SSL_CERT_DIR" else server.files.ca))
    assert server.is_reached_by(client)


@pytest.mark.parametrize("name", ["SSL_CERT_FILE", "CURL_CA_BUNDLE"])
@pytest.mark.parametrize("client", [dnslb_client, requests_client, httpx_client])
@pytest.mark.usefixtures("_configured_libraries")
def test_system_directory_still_counts_beside_another_bundle(
    client: Client,
    name: str,
    server: Server,
    other_ca: Path,
    hashed_directory: Path,
    system_bundle: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    system_bundle.touch()
    system_bundle.with_name("certs").symlink_to(hashed_directory)
    monkeypatch.setenv(name, str(other_ca))
    assert server.is_reached_by(client)


def test_pythons_own_cas_count_only_on_a_host_without_a_bundle(
    server: Server, other_ca: Path, system_bundle: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_pythons_bundle(monkeypatch, server.files.ca)
    assert server.is_reached_by(dnslb_client)
    system_bundle.write_text(other_ca.read_text())
    assert not server.is_reached_by(dnslb_client)


@pytest.mark.usefixtures("_configured_libraries")
def test_own_cas_of_a_library_count_only_on_a_host_without_any(
    server: Server, other_ca: Path, system_bundle: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_pythons_bundle(monkeypatch, system_bundle)
    (bundle := system_bundle.parent / "certifi/cacert.pem").parent.mkdir()
    bundle.write_text(server.files.ca.read_text())
    monkeypatch.setattr(requests.adapters, "DEFAULT_CA_BUNDLE_PATH", str(bundle))
    assert server.is_reached_by(requests_client)
    system_bundle.write_text(other_ca.read_text())
    assert not server.is_reached_by(requests_client)


@pytest.mark.usefixtures("_configured_libraries")
def test_library_may_disable_verification(server: Server) -> None:
    with pytest.warns(urllib3.exceptions.InsecureRequestWarning):
        assert requests.get(server.url, verify=False, timeout=WAIT_TIMEOUT_S).ok


@pytest.mark.usefixtures("_configured_libraries")
def test_library_verifies_the_host_name(server: Server) -> None:
    options = {"ca_certs": str(server.files.ca), "server_hostname": "other.example.org"}
    with (
        urllib3.PoolManager(**options) as pool,
        pytest.raises(urllib3.exceptions.SSLError, match="Hostname mismatch"),
    ):
        pool.request("GET", server.url, retries=False)


def test_dnslbctl_trusts_only_its_ca(
    server: Server, other_ca: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def dnslbctl_client(server: Server, ca: str) -> None:
        credentials = Credentials(ca, str(server.files.cert), str(server.files.key))
        get_with_context(server, credentials.context)

    monkeypatch.setenv("SSL_CERT_FILE", str(server.files.ca))
    assert server.is_reached_by(dnslbctl_client, server.files.ca)
    assert not server.is_reached_by(dnslbctl_client, other_ca)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["SSL_CERT_FILE", "CURL_CA_BUNDLE"])
async def test_page_reaches_a_server_with_a_private_ca(
    name: str, server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(name, str(server.files.ca))
    assert await send_message(f"ntfys://{server.address}/alerts?mode=private", PAGE) is None


@pytest.mark.slow
async def test_octodns_class_reaches_an_api_with_a_private_ca(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(server.files.ca))
    settings = {"token": "fake", "api_url": server.url}
    provider = OctodnsProvider("octodns_cloudflare.CloudflareProvider", settings, "tests")
    count_before = server.request_count
    with pytest.raises(ProviderError):  # The response is not Cloudflare's.
        await provider.read("example.org", frozenset({"www.example.org"}))
    assert server.request_count > count_before


@pytest.mark.slow
async def test_aws_credentials_come_from_a_server_with_a_private_ca(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(server.files.ca))
    monkeypatch.setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", server.url)
    found = await AwsSigner(server.url).find_credentials()
    assert found.access_key == AWS_CREDENTIALS["AccessKeyId"]


@pytest.mark.slow
def test_only_one_function_makes_client_contexts() -> None:
    makes_context = re.compile(
        r"SSLContext\((?!ssl\.PROTOCOL_TLS_SERVER)|create_\w+_context\b|load_default_certs"
        r"|set_default_verify_paths|open_ssl_over_tcp_stream|\bcertifi\b"
    )
    sources = repository.sources("dnslb/*.py", "dnslbctl/*.py")
    assert {source.path for source in sources if makes_context.search(source.text)} == {
        "dnslb/net/trust.py",
        "dnslb/net/library_tls.py",  # It replaces the functions of libraries.
        "dnslbctl/tls.py",  # It cannot import dnslb.net, and always has a configured CA.
    }
