"""The JSON messages of dnslb's own agent protocol (`health-protocol.md`). No I/O.

A field is omitted if it has its default. An agent skips a check with a field or value that it does
not know, so it never runs another check than the configured one.
"""

from collections.abc import Sequence
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from dnslb.errors import InvalidValue
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.exec_check import EXEC
from dnslb.model.checks.http_options import AGENT_CERTIFICATE, HttpOptions, Method, SourcedValue
from dnslb.model.checks.monitor import CheckKind, Monitor, ProxyVersion, Unverified
from dnslb.model.checks.response_origin import OriginNote
from dnslb.model.checks.service_protocols import Role, Service
from dnslb.model.cname import CnameCheck
from dnslb.model.votes.health import VerdictState

RECHECKS_MAX = 100

type CheckCount = Annotated[int, Meta(ge=0, le=10**9)]


class WireHttp(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The wire form of `HttpOptions`."""

    method: Method = "GET"
    headers: dict[str, str] = {}
    body: str = ""
    ca: Annotated[int, Meta(ge=0)] | None = None
    """An index into `WireCheckList.cas`."""
    server_name: str | None = None
    client_certificate: bool = False
    """Whether the agent must present its own client certificate."""
    confines_credentials: bool = False

    @classmethod
    def of(cls, options: HttpOptions, index_by_ca: dict[str, int]) -> WireHttp:
        """Convert ``options``, and add their CA certificates to ``index_by_ca``."""
        ca = options.ca
        return cls(
            method=options.method,
            headers={name: header.value for name, header in options.headers},
            body=options.body,
            ca=None if ca is None else index_by_ca.setdefault(ca.value, len(index_by_ca)),
            server_name=options.server_name,
            client_certificate=options.client_certificate is not None,
            confines_credentials=options.confines_credentials,
        )

    def to_options(self, cas: Sequence[str]) -> HttpOptions:
        """Return the options. Values that may be secret get no ``source``, which is displayed."""
        if self.ca is not None and self.ca >= len(cas):
            raise InvalidValue(f"the list has no CA certificate with the index {self.ca}")
        return HttpOptions(
            method=self.method,
            headers=tuple((name, SourcedValue("", value)) for name, value in self.headers.items()),
            body=self.body,
            ca=None if self.ca is None else SourcedValue("", cas[self.ca]),
            server_name=self.server_name,
            client_certificate=AGENT_CERTIFICATE if self.client_certificate else None,
            confines_credentials=self.confines_credentials,
        )


class WireCheck(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The wire form of a `Monitor`, whose fields have the same names."""

    id: str
    kind: CheckKind
    url: str
    names: tuple[str, ...] = ()
    """See `MonitorList.names`."""
    interval_s: float = 1.0
    timeout_s: float = 1.0
    greeting_s: float | None = None
    rise: int = 2
    fall: int = 2
    hold: bool | None = None
    host_header: str | None = None
    has_default_host: bool = False
    other_host: str = ""
    expect: tuple[int, ...] = (200, 299)
    has_own_expect: bool = False
    unverified: Unverified = ""
    usual_statuses: tuple[int, ...] | None = None
    generation: int = 0
    bypasses_caches: bool | None = None
    http: WireHttp | None = None
    service: Service | None = None
    send: str = ""
    expect_text: str = ""
    role: Role | None = None
    user: str = ""
    password: str = ""
    proxy_protocol: ProxyVersion = ""
    cname: CnameCheck | None = None

    @classmethod
    def of(
        cls, monitor: Monitor, id_: str, names: tuple[str, ...], index_by_ca: dict[str, int]
    ) -> WireCheck:
        return cls(
            id=id_,
            kind=monitor.kind,
            url=monitor.secret_url,
            names=names,
            interval_s=monitor.interval_s,
            timeout_s=monitor.timeout_s,
            greeting_s=monitor.greeting_s or None,
            rise=monitor.rise,
            fall=monitor.fall,
            hold=None if monitor.hold == monitor.persistent_by_default else monitor.hold,
            host_header=monitor.host_header,
            has_default_host=monitor.has_default_host,
            other_host=monitor.other_host,
            expect=monitor.expect,
            has_own_expect=monitor.has_own_expect,
            unverified=monitor.unverified,
            usual_statuses=monitor.usual_statuses,
            generation=monitor.generation,
            bypasses_caches=monitor.bypasses_caches,
            http=None if monitor.http is None else WireHttp.of(monitor.http, index_by_ca),
            service=monitor.service,
            send=monitor.send,
            expect_text=monitor.expect_text,
            role=monitor.role,
            user=monitor.user,
            password="" if monitor.password is None else monitor.password.value,
            proxy_protocol=monitor.proxy_protocol,
            cname=monitor.cname,
        )

    def to_monitor(self, cas: Sequence[str]) -> Monitor:
        """Return the check to run, or raise `InvalidValue`."""
        return Monitor.from_url(
            self.url,
            allow_names=self.cname is not None,
            kind=self.kind,
            interval_s=self.interval_s,
            timeout_s=self.timeout_s,
            greeting_s=self.greeting_s or 0.0,
            rise=self.rise,
            fall=self.fall,
            hold=self.hold,
            host_header=self.host_header,
            has_default_host=self.has_default_host,
            other_host=self.other_host,
            expect=self.expect,
            has_own_expect=self.has_own_expect,
            unverified=self.unverified,
            usual_statuses=self.usual_statuses,
            generation=self.generation,
            bypasses_caches=self.bypasses_caches,
            http=None if self.http is None else self.http.to_options(cas),
            service=self.service,
            send=self.send,
            expect_text=self.expect_text,
            role=self.role,
            user=self.user,
            password=SourcedValue("", self.password) if self.password else None,
            proxy_protocol=self.proxy_protocol,
            cname=self.cname,
        )


class WireCheckList(Struct, frozen=True, omit_defaults=True):
    """The checks that an agent must run."""

    checks: list[msgspec.Raw]
    """Each is a `WireCheck`. They are decoded one by one, so that an error affects no other."""
    cas: list[str] = []
    """The PEM certificates of each CA, which thousands of checks may share."""

    @classmethod
    def of(cls, monitors: MonitorList) -> WireCheckList:
        """Convert all monitors but exec checks, because remote agents do not run commands."""
        index_by_ca: dict[str, int] = {}
        checks = [
            WireCheck.of(monitor, monitors.ids[i], monitors.names_of(i), index_by_ca)
            for i, monitor in enumerate(monitors.monitors)
            if monitor.protocol != EXEC
        ]
        return cls([msgspec.Raw(msgspec.json.encode(check)) for check in checks], list(index_by_ca))


class WireResult(Struct, gc=False, frozen=True, omit_defaults=True):
    """An agent's vote on one check."""

    id: str
    vote: VerdictState
    reason: Reason | None = None
    """Why the vote is not up or, if it is, the latest check's failure or warning."""
    expires: int = 0
    """The Unix time at which the server's certificate expires, if that is soon."""
    origin: OriginNote | None = None
    redirects_to_https: bool = False
    pass_age_s: Annotated[float, Meta(ge=0, le=1e9)] | None = None
    """How long before the report was sent a passing check started; see `Report.pass_ages_s`."""
    errors: tuple[CheckCount, CheckCount] | None = None
    """The fields of `ErrorCount`; see `Report.error_counts`."""


class WireReport(Struct, frozen=True):
    """An agent's votes. A check without a result has the vote unknown."""

    complete: bool
    """See `Report.complete`."""
    results: list[WireResult]

    def __post_init__(self) -> None:
        # `Reason` cannot state this limit itself: `dnslb check` imports it, but not msgspec.
        for i, result in enumerate(self.results):
            if result.reason is not None and not 0 <= result.reason.status <= 999:
                raise ValueError(f"results[{i}].reason: expected an HTTP status from 0 to 999")


class RecheckRequests(Struct, frozen=True, omit_defaults=True):
    """The response to an agent's long poll."""

    doubted: Annotated[list[str], Meta(max_length=RECHECKS_MAX)] = []
    """The ids of checks that another agent sees failing. They are run if their vote is up."""
    forced: Annotated[list[str], Meta(max_length=RECHECKS_MAX)] = []
    """The ids of checks to run whatever their vote."""
    send_report: bool = False
    """Whether to fetch the list and post the votes, as the receiver has started or stalled."""
