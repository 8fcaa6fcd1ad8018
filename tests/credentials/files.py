"""The table of the files that hold credentials, with the code that loads and uses each."""

from collections.abc import Callable
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple
from unittest.mock import Mock

from dnslb.daemon.factory import make_provider_bundle
from dnslb.daemon.notify.heartbeat import HeartbeatSender
from dnslb.daemon.notify.notifier import _make_deliver_fn
from dnslb.daemon.notify.receiver_queue import ReceiverQueue
from dnslb.election.kubernetes.api_codec import ApiRequest, ObjectKind
from dnslb.errors import ProviderError
from dnslb.incidents.notification import Notification
from dnslb.model.state.notified_incidents import Incident
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.session import ApiSession, make_connector
from dnslb.net.tls import TlsFiles, client_context
from dnslb.net.watchable import Watchable
from dnslb.providers.octodns.class_loader import ProviderClassError, SecretScrubber, create_provider
from dnslb.providers.octodns.worker_pool import to_provider_error
from dnslb.providers.route53.credentials import AwsSigner
from tests.daemon.sample_data import empty_status

EVENT = Notification(Incident("1", "info", 0.0, "failover", (), "failover"), "event")


class CredentialFile(NamedTuple):
    """A kind of file. Its texts may have $secret, $path, $server, $certificate and $key."""

    content: str
    settings: str = ""
    load: Callable | None = None
    """Reads the file, if loading the configuration does not. It sends nothing."""
    client: Callable | None = None
    """Yields a function that makes one call to $server, if the file needs no reload."""


def load_kubeconfig(path):
    make_connector(path)().close()


def load_certificate(path):
    client_context(TlsFiles(ca=path, cert=path))


def load_aws_credentials(path):
    AwsSigner("http://127.0.0.1", credentials_file=path).renew()


def load_octodns_class(path):
    def careless_class(_id, key_file):
        raise ValueError(f"invalid key {Path(key_file).read_text(errors='replace')!r}")

    settings = {"key_file": str(path)}
    try:
        create_provider(careless_class, "careless", "id", settings)
    except ProviderClassError as error:
        raise to_provider_error(error.failure, SecretScrubber((), settings)) from None


@asynccontextmanager
async def receiver_client(config, _path):
    context = Mock(clock=Clock(), make_deliver_fn=partial(_make_deliver_fn, instance_id="one"))
    queue = ReceiverQueue(0, config.notify, config.notify.receivers[0], context)
    yield partial(queue.try_send, EVENT)
    context.alerts.put.assert_not_called()


@asynccontextmanager
async def heartbeat_client(config, _path, alerts=None):
    status = Watchable(empty_status())
    sender = HeartbeatSender(
        config.notify,
        Clock(),
        status,
        may_write=lambda: True,
        is_stable=lambda: True,
        has_undelivered_page=lambda: False,
        request_status=lambda: status.set(status.value),
        alerts=alerts or Mock(),
    )

    async def send():
        sender._due_mono = 0.0
        await sender._send_if_due()

    yield send


@asynccontextmanager
async def kubernetes_client(_config, path):
    session = ApiSession(make_connector(path))
    yield partial(session.request, ApiRequest("get", ObjectKind.LEASE, "dns", "dnslb"))
    session.disconnect()


@asynccontextmanager
async def provider_client(config, _path):
    bundle = make_provider_bundle(config, Clock())

    async def find_zone():
        with suppress(ProviderError):  # The server checks credentials, but has no API.
            await bundle.provider.find_zone("www.example.org")

    yield find_zone
    await bundle.aclose()


def _provider(name, settings):
    return f'provider = "{name}"\n{name}-url = "http://$server"\n{settings}'


_KUBECONFIG = """current-context: fra
contexts:
- name: fra
  context: {cluster: fra, user: dnslb}
clusters:
- name: fra
  cluster:
    server: http://$server
users:
- name: dnslb
  user:
    token: $secret
"""
_BIND = 'provider = "bind"\nbind-server = "$server"\nbind-key-file = "$path"'
_OCTODNS = 'provider = "octodns"\noctodns-class = "a.B"\n[octodns]\n'
_WEBHOOK = '[notify]\nwebhook = "http://$server/"\n'
_CHECK = '[lb."www.example.org"]\nendpoints = ["https://127.0.0.1/"]\n'
FILES = {
    "BIND key": CredentialFile(
        'key "dnslb" {\n  algorithm hmac-sha256;\n  secret "$secret";\n};\n', _BIND
    ),
    "Knot key": CredentialFile(
        "key:\n  - id: dnslb\n    algorithm: hmac-sha256\n    secret: $secret\n", _BIND
    ),
    "Cloudflare token": CredentialFile(
        "$secret",
        _provider("cloudflare", 'cloudflare-token = "file:$path"'),
        client=provider_client,
    ),
    "PowerDNS key": CredentialFile(
        "$secret", _provider("powerdns", 'powerdns-key = "file:$path"'), client=provider_client
    ),
    "AWS credentials": CredentialFile(
        "[default]\naws_access_key_id = $secret\naws_secret_access_key = $secret\n",
        _provider("route53", 'route53-credentials-file = "$path"'),
        load_aws_credentials,
        provider_client,
    ),
    "AutoDNS password": CredentialFile(
        "$secret",
        _provider(
            "autodns",
            'autodns-username = "kim"\nautodns-context = 4\nautodns-password = "file:$path"',
        ),
    ),
    "octoDNS argument": CredentialFile("$secret", _OCTODNS + 'token = "file:$path"'),
    "octoDNS key file": CredentialFile('{\n  "private_key": "$secret"\n}', load=load_octodns_class),
    "etcd password": CredentialFile(
        "$secret",
        'agents = ["fra"]\netcd = ["http://$server"]\n'
        'etcd-user = "kim"\netcd-password = "file:$path"',
    ),
    "receiver": CredentialFile(
        "json://$server/$secret", '[notify]\nto = ["file:$path"]', client=receiver_client
    ),
    "webhook": CredentialFile(
        "http://$server/$secret", '[notify]\nwebhook = "file:$path"', client=receiver_client
    ),
    "webhook token": CredentialFile(
        "$secret", _WEBHOOK + 'token = "file:$path"', client=receiver_client
    ),
    "webhook password": CredentialFile(
        "$secret", _WEBHOOK + 'user = "kim"\npassword = "file:$path"', client=receiver_client
    ),
    "webhook header": CredentialFile(
        "$secret", _WEBHOOK + 'webhook-headers = { X-Key = "file:$path" }', client=receiver_client
    ),
    "webhook signing key": CredentialFile(
        "$secret", _WEBHOOK + 'webhook-secret = "file:$path"', client=receiver_client
    ),
    "heartbeat": CredentialFile(
        "http://$server/$secret", '[notify]\nheartbeat = "file:$path"', client=heartbeat_client
    ),
    "kubeconfig": CredentialFile(_KUBECONFIG, load=load_kubeconfig, client=kubernetes_client),
    "kubeconfig with a key instead of its path": CredentialFile(
        _KUBECONFIG.replace("http:", "https:").replace("token", "client-key"), load=load_kubeconfig
    ),
    "certificate": CredentialFile("$certificate$key", load=load_certificate),
    "check certificate": CredentialFile("$certificate$key", _CHECK + 'client-crt = "$path"'),
    "check password": CredentialFile("$secret", _CHECK + 'user = "kim"\npassword = "file:$path"'),
    "check token": CredentialFile("$secret", _CHECK + 'token = "file:$path"'),
    "Redis password": CredentialFile(
        "$secret",
        _CHECK.replace("https://127.0.0.1/", "redis://127.0.0.1") + 'password = "file:$path"',
    ),
}
