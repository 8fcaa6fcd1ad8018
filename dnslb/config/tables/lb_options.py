"""Parses the keys of a load balancer other than its endpoints and discovery sources."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypedDict, cast

from dnslb.config.syntax.errors import Origin, ProblemCollector
from dnslb.config.syntax.flag_types import SECRET, Flag, ValueReader
from dnslb.config.syntax.key_spelling import key_typo_hint
from dnslb.config.syntax.toml import FromFile
from dnslb.config.syntax.value_parsing import read_secret, world_readable_warning
from dnslb.config.tables import split_horizon
from dnslb.config.tables.client_certificate import read_client_certificate
from dnslb.config.tables.endpoint_advice import is_host_name
from dnslb.config.tables.foreign_keys import foreign_key_hint, without_filler_words
from dnslb.config.tables.http_options import (
    AUTHORIZATION_HEADER,
    LOGIN_KEYS,
    authorization_header_value,
    read_ca,
    read_headers,
    world_readable_files,
)
from dnslb.config.tables.labels import read_labels
from dnslb.config.tables.status_ranges import describe_mistyped_expect, to_status_ranges
from dnslb.config.tables.table_keys import (
    FROM,
    LB_KEYS,
    AutoCheckKeys,
    CheckKeys,
    ClientCertificateKeys,
    ExecCheckKeys,
    HttpCheckKeys,
    NameKeys,
    PolicyKeys,
    ProxyProtocolKeys,
    RedisKeys,
    RequestKeys,
    TcpKeys,
    file_suffix_hint,
    unknown_key_hint,
)
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy, address_of, rtype_of
from dnslb.model.checks.exec_check import EXEC
from dnslb.model.checks.http_options import (
    DEFAULT_HTTP_OPTIONS,
    ClientCertificate,
    HttpOptions,
    SourcedValue,
)
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, TCP_PROTOCOLS, ProxyVersion
from dnslb.model.checks.service_protocols import (
    SCRIPTABLE_SERVICES,
    SMTP_GREETING_TIMEOUT_S,
    Role,
    Service,
    service_of_url,
)

OPTION_CACHE_MAX = 4096
CA_CHECK_KINDS = frozenset({*HTTP_PROTOCOLS, "tls"})
"""The checks that may verify a certificate. An http check does after a redirect."""


class MonitorFields(TypedDict, total=False):
    """Keyword arguments for `Monitor`."""

    interval_s: float
    timeout_s: float
    greeting_s: float
    rise: int
    fall: int
    hold: bool
    host_header: str
    expect: tuple[int, ...]
    http: HttpOptions
    dead_codes: tuple[int, ...]
    send: str
    expect_text: str
    proxy_protocol: ProxyVersion
    service: Service
    role: Role
    user: str
    password: SourcedValue


class MonitorOptions(NamedTuple):
    """The configured `Monitor` fields for each type of health check.

    Each check gets only the options that apply to it, so identical checks are deduplicated even if
    their load balancers set different options for other check types.
    """

    common: MonitorFields
    http: MonitorFields
    command: MonitorFields
    tcp: MonitorFields
    redis: MonitorFields

    @property
    def for_targets(self) -> MonitorFields:
        """The options for discovered TCP targets, which are Redis servers if ``role`` is set."""
        is_redis = "role" in self.redis and not self._has_script
        return self.for_url("", "redis") if is_redis else self.tcp

    @property
    def _has_script(self) -> bool:
        return "send" in self.tcp or "expect_text" in self.tcp

    def for_url(self, url: str, service: Service | None) -> MonitorFields:
        if service in SCRIPTABLE_SERVICES and self._has_script:
            return self.tcp
        tcp_options = self.common.copy()
        tcp_options["proxy_protocol"] = self.tcp.get("proxy_protocol", "")
        if service in ("smtp", "smtps"):
            tcp_options["greeting_s"] = SMTP_GREETING_TIMEOUT_S
        if service is not None:
            redis_options: MonitorFields = self.redis if service == "redis" else {}
            return {**tcp_options, **redis_options, "service": service}
        if url.startswith("tcp:"):
            return self.tcp
        if url.startswith("tls:"):
            http_options = self.http["http"]
            tls_options = HttpOptions(
                ca=http_options.ca,
                server_name=http_options.server_name,
                client_certificate=http_options.client_certificate,
            )
            return {**self.tcp, "http": tls_options}
        if url.startswith("http"):
            return self.http
        return self.command if url.startswith(f"{EXEC}:") else self.common


_NO_REDIS_LOGIN_WARNING = (
    "is not sent to Redis, because this load balancer has an HTTP check or endpoints-from. If "
    "Redis requires a login, its check cannot see errors such as LOADING; list only redis:// "
    "endpoints to log in there"
)


class _RedisLoginKeys:
    """Declares ``user`` and ``password`` as the Redis login; see `_is_redis_login`."""

    user = Flag[str]("user", SECRET, None, "the ACL user of Redis checks")
    password = Flag[SourcedValue]("password", SECRET, None, "the password of Redis checks")


def _is_redis_login(table: Mapping[str, object]) -> bool:
    """Return whether a load balancer's credentials are meant for Redis rather than for HTTP.

    Without ``role``, they are only if it lists a Redis check and can have no HTTP check.
    """
    if "role" in table:
        return True
    endpoints = table.get("endpoints")
    if FROM in table or "token" in table or not isinstance(endpoints, list):
        return False
    urls = [
        str(endpoint.get("monitor", "") if isinstance(endpoint, dict) else endpoint).strip().lower()
        for endpoint in endpoints
        if endpoint is not split_horizon.NOT_PUBLISHED
    ]
    has_http = any(url.startswith("http") or "://" not in url for url in urls)
    return not has_http and "redis" in map(service_of_url, urls)


@dataclass(slots=True, repr=False)
class LbOptions:
    """The valid keys that a load balancer sets, with their parsed values."""

    values: dict[Flag[Any], object] = field(default_factory=dict)

    def get[T](self, key: Flag[T]) -> T | None:
        """Return the value of ``key``, or None if it is not set."""
        return cast("T | None", self.values.get(key))

    def pop[T](self, key: Flag[T]) -> T | None:
        """Remove and return the value of ``key``, or return None if it is not set."""
        return cast("T | None", self.values.pop(key, None))

    def fields(self, *groups: type) -> dict[str, Any]:
        """Return the values of these groups of keys, as keyword arguments for a model class."""
        return {key.field_name: value for key, value in self.values.items() if key.owner in groups}

    def monitor_fields(self, *groups: type) -> MonitorFields:
        """Return the values of the keys common to all checks, and of these groups of keys."""
        return cast("MonitorFields", self.fields(CheckKeys, *groups))


def _build_policy(options: LbOptions) -> Policy:
    settings = options.fields(PolicyKeys)
    fallback: tuple[str, ...] = settings.pop("fallback", ())
    return Policy(
        **settings,
        fallback=tuple(host for host in fallback if address_of(host, rtype_of(host))),
        fallback_names=tuple(host for host in fallback if not address_of(host, rtype_of(host))),
        returns_at_once=PolicyKeys.up_after_s not in options.values,
        keeps_ttl="ttl" not in settings,
    )


@dataclass(slots=True, repr=False)
class OptionReader:
    """Parses the options of load balancers, and caches the values and files that they share."""

    problems: ProblemCollector
    environ: Mapping[str, str]
    known_keys: Collection[str]
    """The keys to suggest for a misspelt one."""
    _parse_cache: dict[object, object] = field(default_factory=dict)
    _certificate_cache: dict[object, ClientCertificate | None] = field(default_factory=dict)
    _policy_cache: dict[object, Policy] = field(default_factory=dict)
    _lb_name_by_secret: dict[str, str] = field(default_factory=dict)

    def read(self, name: str, table: Mapping[str, object], origin: Origin) -> LbOptions:
        """Parse the options of load balancer ``name``. Invalid ones are recorded and omitted."""
        options = LbOptions()
        errors_before = self.problems.errors_added
        for key, raw_value in table.items():
            if key in LB_KEYS:
                key_origin = origin.child(key) if isinstance(origin, FromFile) else origin
                with self.problems.recording_errors(key_origin):
                    self._add(options, LB_KEYS[key], raw_value, key_origin)
            elif key not in ("endpoints", FROM):
                hint = (
                    file_suffix_hint(key, LB_KEYS)
                    or foreign_key_hint(key, is_in_lb=True)
                    or key_typo_hint(without_filler_words(key), LB_KEYS)
                )
                hint = unknown_key_hint(key, self.known_keys, hint)
                self.problems.error(origin.where(key), f"unknown load balancer key{hint}")
        if self.problems.errors_added == errors_before and not table.keys().isdisjoint(LOGIN_KEYS):
            with self.problems.recording_errors(origin):
                self._assign_login(options, name, table)
        return options

    def build_policy(self, options: LbOptions) -> Policy:
        """Return the policy that all names with these options share, or raise `InvalidValue`."""
        # The key includes the types, because a count of 1 is not a share of 1.0.
        settings = options.fields(PolicyKeys)
        key = (*settings.items(), *map(type, settings.values()))
        if key not in self._policy_cache:
            self._policy_cache[key] = _build_policy(options)
        return self._policy_cache[key]

    def build_monitor_options(self, options: LbOptions) -> MonitorOptions:
        """Return the options for each type of health check, or raise `InvalidValue`."""
        cert = options.get(ClientCertificateKeys.client_crt)
        key_path = options.get(ClientCertificateKeys.client_key)
        if (cert, key_path) not in self._certificate_cache:
            self._certificate_cache[cert, key_path] = read_client_certificate(cert, key_path)
        certificate = self._certificate_cache[cert, key_path]
        http_options = DEFAULT_HTTP_OPTIONS
        if (request_fields := options.fields(RequestKeys)) or certificate is not None:
            http_options = HttpOptions(**request_fields, client_certificate=certificate)
        return MonitorOptions(
            common=options.monitor_fields(),
            http={**options.monitor_fields(HttpCheckKeys, ProxyProtocolKeys), "http": http_options},
            command=options.monitor_fields(ExecCheckKeys),
            tcp=options.monitor_fields(TcpKeys, ProxyProtocolKeys),
            redis=options.monitor_fields(RedisKeys, _RedisLoginKeys),
        )

    def _add(self, options: LbOptions, flag: Flag[Any], raw_value: object, origin: Origin) -> None:
        """Parse one value into ``options``. Errors are recorded, or raised as `InvalidValue`."""
        # The cache key includes the type because True == 1.
        is_cacheable = isinstance(raw_value, str | int | float) and flag.key not in LOGIN_KEYS
        if is_cacheable and (flag, type(raw_value), raw_value) in self._parse_cache:
            options.values[flag] = self._parse_cache[flag, type(raw_value), raw_value]
            return
        if flag is RequestKeys.ca and raw_value == "":
            options.values[flag] = None  # The system's CAs, even if the file has a default.
            return
        if flag is HttpCheckKeys.host_header and raw_value == "":
            options.values[flag] = ""  # No default host.
            return
        if flag is NameKeys.labels:
            options.values[flag] = read_labels(raw_value)
            return
        if flag is HttpCheckKeys.expect and (error := describe_mistyped_expect(raw_value)):
            raise InvalidValue(error)
        reader = ValueReader(flag.kind, origin, self.problems, self.environ)
        value = reader.read((raw_value,))
        if not reader.has_failed:
            options.values[flag] = self._load_value(flag, value, raw_value, origin)
            if is_cacheable and len(self._parse_cache) < OPTION_CACHE_MAX:
                self._parse_cache[flag, type(raw_value), raw_value] = options.values[flag]

    def _load_value(self, flag: Flag[Any], value: Any, raw_value: object, origin: Origin) -> object:
        """Validate a parsed value, and read the files and variables that it names."""
        if flag is HttpCheckKeys.expect:
            value = to_status_ranges(value, raw_value)
        elif flag is RequestKeys.headers:
            value = read_headers(value, self.environ)
            for path in world_readable_files(value):
                self.problems.warn(origin.where(), world_readable_warning(path))
        elif flag is RequestKeys.ca:
            value, warning = read_ca(value)
            if warning is not None:
                self.problems.warn(origin.where(), warning)
        if flag.owner is RequestKeys and flag.key not in LOGIN_KEYS:
            # Validate the option now, so that an error points at its key.
            HttpOptions(**{flag.field_name: value})
        return value

    def _assign_login(self, options: LbOptions, name: str, table: Mapping[str, object]) -> None:
        """Turn the credentials into an HTTP header or a Redis login, or raise `InvalidValue`."""
        user = options.pop(RequestKeys.user)
        password = options.pop(RequestKeys.password)
        token = options.pop(RequestKeys.token)
        if not _is_redis_login(table):
            auth = authorization_header_value(user, password, token, self.environ) or ""
            header = (AUTHORIZATION_HEADER, SourcedValue(self._login_label(name, table), auth))
            headers = (*(options.get(RequestKeys.headers) or ()), header)
            HttpOptions(headers=headers)  # Validates the headers together.
            options.values[RequestKeys.headers] = headers
        elif token is not None:
            raise InvalidValue("token cannot be combined with role; use user and password")
        elif password is None:
            raise InvalidValue("user is set without password; set both")
        else:
            user = read_secret(user, self.environ).reveal() if user else ""
            secret = SourcedValue(self._login_label(name, table), password.reveal())
            options.values |= {_RedisLoginKeys.user: user, _RedisLoginKeys.password: secret}

    def _login_label(self, name: str, table: Mapping[str, object]) -> str:
        """Return a label that distinguishes credentials without revealing them, for use in monitor
        IDs.

        An inline secret is identified by the name of the first load balancer that uses it.
        """
        parts = []
        for key in LOGIN_KEYS:
            text = str(table.get(key, ""))
            if text and key != "user" and not text.startswith(("env:", "file:")):
                text = f"{key} of {self._lb_name_by_secret.setdefault(text, name)}"
            parts.append(text)
        return " ".join(filter(None, parts))

    def report_inapplicable_keys(
        self, lb: LoadBalancer, table: Mapping[str, object], origin: Origin
    ) -> None:
        """Report the keys that apply to none of the load balancer's checks."""
        if LB_KEYS.keys().isdisjoint(table):
            return
        check_kinds = {e.monitor.scheme for e in lb.configured_endpoints}
        # For each group of keys: the checks that it applies to, and the end of the warning.
        http_requirement = check_kinds & HTTP_PROTOCOLS, " without an HTTP check"
        tls_requirement = check_kinds & CA_CHECK_KINDS, " without an HTTP or tls:// check"
        requirements_by_owner: dict[object, tuple[Collection[object], str]] = {
            HttpCheckKeys: http_requirement,
            RequestKeys: http_requirement,
            ClientCertificateKeys: tls_requirement,
            TcpKeys: (check_kinds & {"tcp", "tls"}, " without a tcp:// or tls:// check"),
            ExecCheckKeys: (check_kinds & {EXEC}, " without an exec check"),
            ProxyProtocolKeys: (
                {e.monitor.protocol for e in lb.configured_endpoints} & TCP_PROTOCOLS,
                ", because none of this load balancer's checks uses a TCP connection",
            ),
            AutoCheckKeys: (
                lb.auto_checks.servers,
                (
                    ' without an auto-detected check (an endpoint such as "192.0.2.1"); for any '
                    "other check, put the path in its URL"
                ),
            ),
        }
        for key, lb_key in LB_KEYS.items():
            if key not in table or (key in ("ca", "server-name") and "tls" in check_kinds):
                continue
            if key in LOGIN_KEYS and _is_redis_login(table):
                # A targets file has a template for HTTP checks even if it lists none.
                templates = (source.patterns[0] for source in lb.sources)
                protocols = {endpoint.monitor.protocol for endpoint in (*lb.endpoints, *templates)}
                if key == "password" and protocols & HTTP_PROTOCOLS:
                    self.problems.error(
                        origin.where(key),
                        "cannot be used for both a Redis role check and an HTTP check in the same "
                        "load balancer",
                    )
            elif key == "password" and "redis" in check_kinds:
                self.problems.warn(origin.where(key), _NO_REDIS_LOGIN_WARNING)
            elif lb_key.owner in requirements_by_owner:
                applicable_checks, reason = requirements_by_owner[lb_key.owner]
                if not applicable_checks:
                    hint = _server_name_hint(key, table, check_kinds)
                    self.problems.warn(origin.where(key), f"has no effect{reason}{hint}")


def _server_name_hint(key: str, table: Mapping[str, object], check_kinds: Collection[str]) -> str:
    """Return a hint if ``key`` was meant to name the certificate of a tls check; or ""."""
    if key != "host-header" or "tls" not in check_kinds or "server-name" in table:
        return ""
    name = table[key] if is_host_name(table[key]) else "NAME"
    return f'; for the name that a tls:// check verifies, write server-name = "{name}" instead'
