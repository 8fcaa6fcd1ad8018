"""Raises alerts for the certificates and tokens presented to etcd, agents and Kubernetes.

`dnslb.daemon.listeners.raft_tls` covers the member's certificate, and `endpoint_cert_alerts` those
that health checks present.
"""

import base64
import ssl
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.api.alert_key import qualified
from dnslb.api.alert_kinds import Kind
from dnslb.config.config import Config
from dnslb.discovery.kubernetes.source_url import K8S, parse_url
from dnslb.errors import ConfigError
from dnslb.model.balancers.merge_discovered_endpoints import discovery_sources
from dnslb.net.certificate_validity import Validity
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector, read_user_entry
from dnslb.net.kubernetes.kubeconfig_file import read_token_file
from dnslb.net.kubernetes.token_validity import token_validity
from dnslb.net.system.systemd_credentials import RESTART_IF_CREDENTIAL
from dnslb.net.tls import TlsFiles, client_context, read_validity, server_context
from dnslb.ports import Alerts

CHECK_INTERVAL_S = 60.0
RECHECK_INTERVAL_S = 5.0
"""The interval while files cannot be loaded, which is normal for a moment during a renewal."""
type _LocateKubeconfig = Callable[[], tuple[Path | None, str]]
"""Returns the file and the context that are in use; no file in a pod."""


class PresentedCertificate(NamedTuple):
    """A certificate or token that the configuration makes dnslb present."""

    setting: str
    """The setting or discovery source that selects it."""
    description: str
    effect: str
    """What happens while it is not valid."""
    read: Callable[[], Validity]
    """Loads it as its user does, and returns its validity. Blocks, and raises `ConfigError`."""
    is_in_kubeconfig: bool = False
    noun: str = "certificate"
    next_step: str = f"renew it; {RESTART_IF_CREDENTIAL}"

    def describe_validity(self, validity: Validity, now_wall: float) -> str:
        state = validity.describe(now_wall)
        return f"{self.description} {state}; without a valid {self.noun}, {self.effect}"


def presented_certificates(
    config: Config, kubeconfigs: KubeconfigSelector
) -> Iterator[PresentedCertificate]:
    """Yield the certificates for etcd, the agents and Kubernetes. Reads no files."""
    etcd = config.etcd
    if etcd and etcd.crt and any(url.startswith("https:") for url in etcd.urls):
        yield PresentedCertificate(
            "etcd-crt",
            f"the client certificate {etcd.crt}",
            "the agents that report through etcd lose their votes",
            partial(_read_files, TlsFiles(etcd.ca, etcd.crt, etcd.key), client_context),
        )
    if healthd := config.healthd:
        yield PresentedCertificate(
            "healthd-crt",
            f"the server certificate {healthd.crt}",
            "agents cannot report to this instance",
            partial(_read_files, TlsFiles(healthd.ca, healthd.crt, healthd.key), server_context),
        )
    if config.kubernetes and (kubeconfig := config.kubernetes.kubeconfig):
        effect = "this instance cannot hold the Lease"
        yield from _in_kubeconfig(
            "k8s-kubeconfig", str(kubeconfig), effect, lambda: (kubeconfig, "")
        )
    name_sources = (url for table in config.name_tables for url in table.sources)
    urls_by_cluster: dict[tuple[str, str], str] = {}
    for url in sorted({*discovery_sources(config.loadbalancers), *name_sources}):
        if url.startswith(K8S):
            source = parse_url(url)
            urls_by_cluster.setdefault((source.kubeconfig, source.context), url)
    for (path, context), url in urls_by_cluster.items():
        effect = "nothing new is discovered in that cluster"
        locate = partial(kubeconfigs.choose, path, context)
        yield from _in_kubeconfig(url, f"the kubeconfig of {url}", effect, locate)


def _in_kubeconfig(
    setting: str, file_text: str, effect: str, locate: _LocateKubeconfig
) -> Iterator[PresentedCertificate]:
    """Yield the client certificate and the token that a kubeconfig may have."""
    yield PresentedCertificate(
        setting,
        f"the client certificate in {file_text}",
        effect,
        partial(_read_client_certificate, locate),
        is_in_kubeconfig=True,
    )
    yield PresentedCertificate(
        f"{setting} token",
        f"the token in {file_text}",
        effect,
        partial(_read_token, locate),
        is_in_kubeconfig=True,
        noun="token",
        next_step="replace it in the kubeconfig; the token of a service account's Secret does not "
        f"expire (see docs/guides/discovered-names.md); {RESTART_IF_CREDENTIAL}",
    )


def make_kubeconfig_selector(config: Config) -> KubeconfigSelector:
    return KubeconfigSelector(config.kubernetes.kubeconfig if config.kubernetes else None)


def _read_files(files: TlsFiles, build_context: Callable[[TlsFiles], ssl.SSLContext]) -> Validity:
    assert files.cert is not None
    # A renewed certificate is only used if it can be loaded together with its key and the CA.
    build_context(files)
    return read_validity(files.cert)


def _read_user(kubeconfig: Path, context: str) -> Mapping[str, object]:
    if not (user := read_user_entry(kubeconfig, context)):
        raise ConfigError(f"{kubeconfig} cannot be read, or has no user for the context")
    return user


def _read_token(locate: _LocateKubeconfig) -> Validity:
    """Return the validity of a token in the file itself. A ``tokenFile`` is usually rotated."""
    kubeconfig, context = locate()
    if kubeconfig is None:
        return Validity()
    user = _read_user(kubeconfig, context)
    if read_token_file(user, kubeconfig.parent):
        return Validity()
    return token_validity(str(user.get("token", "")))


def _read_client_certificate(locate: _LocateKubeconfig) -> Validity:
    """Return the validity of a context's client certificate; unlimited if it uses none."""
    kubeconfig, context = locate()
    if kubeconfig is None:
        return Validity()
    user = _read_user(kubeconfig, context)
    if data := user.get("client-certificate-data"):
        try:
            return Validity.of_chain(base64.b64decode(str(data)))
        except ValueError as error:
            raise ConfigError(f"{kubeconfig}: the client certificate is corrupt") from error
    if path := user.get("client-certificate"):
        return read_validity(kubeconfig.parent / str(path))
    return Validity()


class OwnCertificateAlerter:
    """Warns when one of the `presented_certificates` expires soon, or its renewal is not in use."""

    def __init__(self, config: Config, clock: Clock, alerts: Alerts) -> None:
        self._startup_config = config
        self._clock = clock
        self._alerts = alerts
        self._kubeconfigs = make_kubeconfig_selector(config)
        self._certificates = list(presented_certificates(config, self._kubeconfigs))
        # The last version of each certificate that could be loaded, which is the one in use.
        self._validity_by_setting: dict[str, Validity] = {}

    def reconfigure(self, config: Config) -> None:
        """Follow a reload, which changes the discovery sources but no other certificate."""
        at_startup = presented_certificates(self._startup_config, self._kubeconfigs)
        reloaded = presented_certificates(config, self._kubeconfigs)
        self._certificates = [c for c in at_startup if not c.setting.startswith(K8S)]
        self._certificates += (c for c in reloaded if c.setting.startswith(K8S))

    async def run(self) -> None:
        """Check the certificates periodically, until cancelled."""
        while True:
            are_loadable = await self.check_all()
            await trio.sleep(CHECK_INTERVAL_S if are_loadable else RECHECK_INTERVAL_S)

    async def check_all(self) -> bool:
        """Raise or clear the alerts, and return whether all certificate files can be loaded."""
        settings = {certificate.setting for certificate in self._certificates}
        for setting in self._validity_by_setting.keys() - settings:
            del self._validity_by_setting[setting]
            self._alerts.clear(Kind.CERTIFICATE_EXPIRES, self._subject(setting))
        results = [await self._check(certificate) for certificate in self._certificates]
        return all(results)

    async def _check(self, certificate: PresentedCertificate) -> bool:
        setting = certificate.setting
        subject = self._subject(setting)
        is_loadable = True
        try:
            validity = await trio.to_thread.run_sync(certificate.read, abandon_on_cancel=True)
            self._validity_by_setting[setting] = validity
        except ConfigError as error:
            # The election and the discovery sources report an unusable kubeconfig themselves.
            if not certificate.is_in_kubeconfig:
                is_loadable = False
                alert_not_in_use(self._alerts, subject, error)
        if is_loadable:
            self._alerts.clear(Kind.CERTIFICATE_NOT_IN_FORCE, subject)
        validity = self._validity_by_setting.get(setting, Validity())
        now_wall = self._clock.now().wall
        if validity.needs_attention(now_wall):
            message = certificate.describe_validity(validity, now_wall)
            next_step = certificate.next_step
            self._alerts.put("warning", Kind.CERTIFICATE_EXPIRES, subject, message, next_step)
        else:
            self._alerts.clear(Kind.CERTIFICATE_EXPIRES, subject)
        return is_loadable

    def _subject(self, setting: str) -> str:
        return qualified(self._startup_config.instance_id, setting)


def alert_not_in_use(alerts: Alerts, subject: str, error: ConfigError) -> None:
    """Raise the alert for certificate files that have changed, and cannot be loaded."""
    message = (
        f"{error}; dnslb keeps using the old certificate for now, but a restart will fail until "
        "the files are fixed"
    )
    next_step = "replace the certificate files with valid ones"
    alerts.put("warning", Kind.CERTIFICATE_NOT_IN_FORCE, subject, message, next_step)
