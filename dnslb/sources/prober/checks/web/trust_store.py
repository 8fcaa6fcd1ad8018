"""The TLS contexts of checks, with their CAs and client certificates."""

import ssl
from collections.abc import Container, Iterable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

import trio

from dnslb.errors import ConfigError
from dnslb.model.checks.http_options import AGENT_CERTIFICATE, ClientCertificate
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.net.certificate_validity import Validity
from dnslb.net.clock import wall_s
from dnslb.net.tls import ReloadingContext, TlsFiles, client_context, offer_curls_ciphers
from dnslb.net.trust import trusts_any_ca
from dnslb.sources.prober.checks.web.client_identity import ClientIdentity
from dnslb.sources.prober.checks.web.request_target import server_name
from dnslb.sources.prober.checks.web.verified_chain import verified_periods
from dnslb.sources.prober.result import CheckFailed, CheckResult, inconclusive

_NO_AGENT_CERT_RESULT = inconclusive(
    "the check needs a client certificate; start this agent with --client-crt and --client-key"
)
DAY_S = 86_400.0
CERT_WARN_S = 14 * DAY_S
WARN_SHARE = 1 / 6
"""A certificate counts as expiring soon only within this final fraction of its lifetime, so that
short-lived certificates do not always count as expiring.
"""


def _expires_soon(valid_from_wall: float, expires_wall: float) -> bool:
    return expires_wall - wall_s() < min(CERT_WARN_S, WARN_SHARE * (expires_wall - valid_from_wall))


def _ca_pem_of(monitor: Monitor) -> str | None:
    return None if monitor.http is None or monitor.http.ca is None else monitor.http.ca.value


def accepts_address(monitor: Monitor) -> bool:
    """Return whether a certificate for the address passes, although the check sends a name."""
    return monitor.has_default_host and (monitor.http is None or monitor.http.server_name is None)


class _ContextKey(NamedTuple):
    """The settings in which the TLS contexts of checks differ, apart from a client certificate."""

    ca_pem: str | None = None
    """The CA certificates to trust instead of the default ones."""
    offers_http: bool = True
    """Whether to offer HTTP/1.1 in ALPN. Servers of other protocols may refuse such a client."""
    accepts_address: bool = False
    """Whether `handshake` compares the certificate's names, instead of OpenSSL."""
    verifies: bool = True

    @classmethod
    def of(cls, monitor: Monitor) -> _ContextKey:
        return cls(
            _ca_pem_of(monitor), monitor.protocol in HTTP_PROTOCOLS, accepts_address(monitor)
        )


_DEFAULT_KEY = _ContextKey()
UNVERIFIED = _ContextKey(verifies=False)
"""Selects the context that accepts any certificate."""


def _new_context(key: _ContextKey, files: TlsFiles) -> ssl.SSLContext:
    context = client_context(files, key.ca_pem, offers_http=key.offers_http)
    offer_curls_ciphers(context)
    context.check_hostname = key.verifies and not key.accepts_address
    if not key.verifies:
        context.verify_mode = ssl.CERT_NONE
    return context


class TrustStore:
    """The TLS contexts of checks: a default one, and one for each other `_ContextKey` in use.

    If the machine has no CA certificates, https checks are inconclusive rather than failed.

    ``files`` optionally replaces the system CAs and supplies a client certificate for all checks.
    ``agent_certificate`` is presented by the checks that ask for `AGENT_CERTIFICATE`. ``expiries``
    maps monitors to the Unix time at which their server's certificate expires, if that is soon.
    ``valid_until`` has that time even if it is far off, but not for a redirect to another name.
    ``expiring_clients`` has the client certificates that expire soon or have expired.
    """

    def __init__(
        self, files: TlsFiles | None = None, agent_certificate: ClientCertificate | None = None
    ) -> None:
        self._agent_certificate = agent_certificate
        self._mtls_contexts: dict[tuple[_ContextKey, ClientCertificate], ReloadingContext] = {}
        self._files = files or TlsFiles()
        self._default_context: ssl.SSLContext | CheckResult | None = None
        self._other_contexts: dict[_ContextKey, ssl.SSLContext | CheckResult] = {}
        self.expiries: dict[Monitor, float] = {}
        self._named_expiries: dict[Monitor, float] = {}
        self.valid_until: dict[Monitor, float] = {}
        self.expiring_clients: dict[Monitor, ClientIdentity] = {}
        self._identities = WeakKeyDictionary[ssl.SSLContext, ClientIdentity]()
        self._load_lock = trio.Lock()

    @property
    def has_read_cas(self) -> bool:
        """Whether the CA certificates have been read, successfully or not."""
        return self._default_context is not None

    async def ensure_loaded(self) -> None:
        """Load the CA certificates, unless that has already succeeded."""
        if not isinstance(self._default_context, ssl.SSLContext):
            async with self._load_lock:
                if not isinstance(self._default_context, ssl.SSLContext):
                    self._default_context = await trio.to_thread.run_sync(self._build_context)

    async def reload_cas(self) -> None:
        """Load or reload the CA certificates, in a thread because it takes about 20 ms."""
        self._other_contexts.clear()
        self._mtls_contexts.clear()
        self._default_context = await trio.to_thread.run_sync(self._build_context)

    def context(self, key: _ContextKey = _DEFAULT_KEY) -> ssl.SSLContext:
        """Return the TLS context with the given settings.

        Raises `CheckFailed` if the context could not be built.
        """
        if key != _DEFAULT_KEY:
            context = self._other_contexts.get(key)
            if context is None:
                context = self._other_contexts[key] = self._build_context(key)
        elif (context := self._default_context) is None:
            context = self._default_context = self._build_context()
        if isinstance(context, CheckResult):
            raise CheckFailed(context)
        return context

    def context_for(self, monitor: Monitor) -> ssl.SSLContext:
        """Return the TLS context with a monitor's CA and client certificate.

        A renewed client certificate is used as soon as its files change. Raises `CheckFailed`.
        """
        key = _ContextKey.of(monitor)
        context = self.context(key)
        if (certificate := monitor.client_certificate) is None:
            return context
        if certificate == AGENT_CERTIFICATE and (certificate := self._agent_certificate) is None:
            raise CheckFailed(_NO_AGENT_CERT_RESULT)
        if (mtls_context := self._mtls_contexts.get((key, certificate))) is None:
            files = TlsFiles(self._files.ca, *map(Path, certificate))
            try:
                mtls_context = ReloadingContext(files, partial(self._build_mtls_context, key))
            except ConfigError as error:
                raise CheckFailed(inconclusive(str(error))) from error
            self._mtls_contexts[key, certificate] = mtls_context
        identity = self._identities[context := mtls_context.context()]
        if _expires_soon(identity.valid_from_wall, identity.expires_wall):
            self.expiring_clients[monitor] = identity
        else:
            self.expiring_clients.pop(monitor, None)
        return context

    def identity_of(self, context: ssl.SSLContext) -> ClientIdentity | None:
        """Return the client certificate of a context from `context_for`, if it has one."""
        return self._identities.get(context)

    async def build_http2_context(self, monitor: Monitor) -> ssl.SSLContext:
        """Return a context with a monitor's CA that offers only HTTP/2. Raises `CheckFailed`."""
        context = await trio.to_thread.run_sync(self._build_context, _ContextKey.of(monitor))
        if isinstance(context, CheckResult):
            raise CheckFailed(context)
        context.set_alpn_protocols(["h2"])
        return context

    def replace_monitor(self, monitor: Monitor, successor: Monitor) -> None:
        """Keep the certificate expiry times of a check that is now known as ``successor``."""
        for expiries in (self.expiries, self.valid_until):
            expiries.pop(successor, None)
            if monitor in expiries:
                expiries[successor] = expiries.pop(monitor)
        self.expiring_clients.pop(successor, None)
        if monitor in self.expiring_clients:
            self.expiring_clients[successor] = self.expiring_clients.pop(monitor)

    def adopt_named_expiry(self, request: Monitor, monitor: Monitor) -> None:
        """Move the expiry that a check's request with the published name has found to the check.

        It is kept apart, because the check's other request may get another certificate.
        """
        self._named_expiries.pop(monitor, None)
        if request in self.expiries:
            self._named_expiries[monitor] = self.expiries.pop(request)

    def forget_named_expiry(self, monitor: Monitor) -> None:
        self._named_expiries.pop(monitor, None)

    def earliest_expiries(self) -> dict[Monitor, float]:
        """Return when the first certificate of each check expires, if that is soon."""
        expiries = dict(self.expiries)
        for monitor, expires_wall in self._named_expiries.items():
            expiries[monitor] = min(expires_wall, expiries.get(monitor, expires_wall))
        return expiries

    def retain_expiries(self, monitors: Container[Monitor]) -> None:
        """Forget the certificate expiry times of all monitors except the given ones."""
        self.expiries = {m: expiry for m, expiry in self.expiries.items() if m in monitors}
        self._named_expiries = {m: at for m, at in self._named_expiries.items() if m in monitors}
        self.valid_until = {m: expiry for m, expiry in self.valid_until.items() if m in monitors}
        self.expiring_clients = {
            m: identity for m, identity in self.expiring_clients.items() if m in monitors
        }

    def record_certificate_expiry(self, monitor: Monitor, stream: trio.SSLStream[Any]) -> None:
        """Record when the verified certificate chain of a connection expires."""
        periods = verified_periods(stream)
        if periods and stream.server_hostname in (None, server_name(monitor)):
            self.valid_until[monitor] = min(period.expires_wall for period in periods)
        self.record_periods(monitor, periods)

    def record_periods(self, monitor: Monitor, periods: Iterable[Validity]) -> None:
        """Record whether any of a server's certificates expires soon, verified or not."""
        if expiries := [period.expires_wall for period in periods if _expires_soon(*period)]:
            self.expiries[monitor] = min(expiries)
        else:
            self.expiries.pop(monitor, None)

    def _build_mtls_context(self, key: _ContextKey, files: TlsFiles) -> ssl.SSLContext:
        assert files.cert is not None
        context = _new_context(key, files)
        self._identities[context] = ClientIdentity.read(files.cert)
        return context

    def _build_context(self, key: _ContextKey = _DEFAULT_KEY) -> ssl.SSLContext | CheckResult:
        try:
            context = _new_context(key, self._files if key.verifies else TlsFiles())
        except ConfigError as error:
            return inconclusive(str(error))
        needs_cas = key.verifies and key.ca_pem is None and self._files.ca is None
        if needs_cas and not trusts_any_ca(context):
            return inconclusive("this machine has no CA certificates")
        return context
