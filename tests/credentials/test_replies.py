"""No quoted reply reveals a secret of its request, also after the secret was replaced."""

from base64 import b64encode
from contextlib import aclosing, asynccontextmanager, closing
from functools import partial
from http.server import ThreadingHTTPServer
from unittest.mock import Mock

import pytest

from dnslb.daemon.factory import make_provider_bundle
from dnslb.daemon.notify.notifier import _make_deliver_fn
from dnslb.daemon.notify.receiver_queue import ReceiverQueue
from dnslb.election.kubernetes.api_codec import ApiRequest, ObjectKind, decode_watch_event
from dnslb.errors import DnslbError
from dnslb.net.clock import Clock
from dnslb.net.kubernetes import reloading_connection
from dnslb.net.kubernetes.session import ApiSession, make_connector
from dnslb.net.tls import TlsFiles
from dnslb.sources.etcd.apis import EtcdV2Api, EtcdV3Api
from dnslb.sources.etcd.client import Credentials, EtcdHttp
from dnslb.sources.prober.checks.diagnosis.http_diagnosis import diagnose
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from tests.credentials.damage import OLD
from tests.credentials.echo_server import MARK, EchoHandler
from tests.credentials.files import EVENT, FILES, CredentialFile, heartbeat_client
from tests.credentials.installation import NEW, Installation
from tests.doubles.threaded_server import serve_in_thread
from tests.patience import WAIT_TIMEOUT_S

pytestmark = pytest.mark.slow

# Each client yields a function that makes one request, and returns or raises dnslb's message.


@asynccontextmanager
async def receiver(installation, file):
    config = installation.load_config(file).notify
    context = Mock(clock=Clock(), make_deliver_fn=partial(_make_deliver_fn, instance_id="one"))
    queue = ReceiverQueue(0, config, config.receivers[0], context)

    async def send():
        context.reset_mock()
        await queue.try_send(EVENT)
        return str(context.mock_calls)

    yield send


@asynccontextmanager
async def heartbeat(installation, file):
    alerts = Mock()
    async with heartbeat_client(installation.load_config(file), None, alerts) as beat:

        async def send():
            await beat()
            return str(alerts.put.call_args)

        yield send


@asynccontextmanager
async def provider(installation, file):
    async with aclosing(make_provider_bundle(installation.load_config(file), Clock())) as bundle:

        async def send():
            bundle.reload(installation.load_config(file))
            await bundle.provider.find_zone("www.example.org")

        yield send


@asynccontextmanager
async def etcd(api_class, installation, _file, *, path="", watches=False):
    url = f"http://{installation.values['server']}{path}"
    async with aclosing(EtcdHttp([url], TlsFiles())) as http:

        async def send():
            api = api_class(http, Credentials("kim", installation.path.read_text))
            await (api.watch(url, ["key"]) if watches else api.read(url, "key"))

        yield send


@asynccontextmanager
async def kubernetes(verb, installation, _file):
    session = ApiSession(make_connector(installation.path))
    request = ApiRequest(verb, ObjectKind.LEASE, "dns", "dnslb")

    async def send():
        if verb == "get":
            request.raise_failure(await session.request(request))
        with closing(await session.open_watch(request, "1")) as stream:
            decode_watch_event(request, await stream.next_line())

    yield send
    session.disconnect()


@asynccontextmanager
async def check(installation, file):
    async def send():
        (lb,) = installation.load_config(file).loadbalancers
        monitor = lb.endpoints[0].monitor
        result = await check_once(monitor, CheckContext(TrustStore()))
        if monitor.http is None:
            return result.message
        diagnosis = await diagnose(monitor, (), TrustStore(), result.reason, has_passed=True)
        return f"{result.message}{diagnosis}"

    yield send


def check_file(url, settings):
    table = f'[lb."www.example.org"]\nendpoints = ["{url}"]\ninterval = 60\ntimeout = 30\n'
    return CredentialFile("$secret", table + settings)


def with_login(name, scheme):
    return FILES[name]._replace(content=f"{scheme}://kim:$secret@$server/")


API = ("json", "malformed")
ANY = ("text", *API)
ETCD = FILES["etcd password"]
PASSWORD = 'user = "kim"\npassword = "file:$path"'
HEADER = 'headers = { X-Key = "file:$path" }'
# The file with the secret, the client, and the styles of reply that it quotes.
REQUESTS = {
    "receiver": (FILES["receiver"], receiver, API),
    "receiver login": (with_login("receiver", "json"), receiver, API),
    "webhook": (FILES["webhook"], receiver, ANY),
    "webhook login": (with_login("webhook", "http"), receiver, ANY),
    "webhook token": (FILES["webhook token"], receiver, ANY),
    "webhook password": (FILES["webhook password"], receiver, ANY),
    "webhook header": (FILES["webhook header"], receiver, ANY),
    "heartbeat": (FILES["heartbeat"], heartbeat, ANY),
    "Cloudflare": (FILES["Cloudflare token"], provider, ANY),
    "PowerDNS": (FILES["PowerDNS key"], provider, ANY),
    "Route 53": (FILES["AWS credentials"], provider, ("denied",)),  # Only then it rereads them.
    "AutoDNS": (FILES["AutoDNS password"], provider, API),
    "etcd v2": (ETCD, partial(etcd, EtcdV2Api), API),
    "etcd login": (ETCD, partial(etcd, EtcdV3Api), ANY),
    "etcd token": (ETCD, partial(etcd, EtcdV3Api, path="/accepting"), ANY),
    "etcd watch": (
        ETCD,
        partial(etcd, EtcdV3Api, path="/accepting", watches=True),
        (*ANY, "event"),
    ),
    "Kubernetes": (FILES["kubeconfig"], partial(kubernetes, "get"), ANY),
    "Kubernetes watch": (FILES["kubeconfig"], partial(kubernetes, "watch"), (*ANY, "event")),
    "check password": (check_file("http://$server/", PASSWORD), check, ("redirect",)),
    "check header": (check_file("http://$server/", HEADER), check, ("redirect",)),
    "Redis": (check_file("redis://$server", PASSWORD), check, ("text",)),
}


@pytest.fixture
def installation(tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setattr(reloading_connection, "RELOAD_WAIT_S_MAX", WAIT_TIMEOUT_S)
    server = ThreadingHTTPServer(("127.0.0.1", 0), EchoHandler)
    server.echoes = []
    with serve_in_thread(server):
        yield Installation(tmp_path, server)


@pytest.mark.parametrize(
    ("name", "style"), [(name, style) for name, row in REQUESTS.items() for style in row[2]]
)
async def test_echoed_secret_is_masked(installation, name, style):
    file, client, _ = REQUESTS[name]
    installation.server.style = style
    installation.write(file, OLD)
    async with client(installation, file) as send:
        for secret in (OLD, NEW):
            installation.write(file, secret)
            try:
                message = await send()
            except DnslbError as error:
                message = str(error)

            assert secret in installation.server.echoes[-1]
            assert "***" in message.partition(MARK)[2], message
            assert secret[:8] not in message
            assert b64encode(f"kim:{secret}".encode()).decode()[8:16] not in message
