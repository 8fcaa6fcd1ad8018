"""Every setting of dnslb, declared once: as a field of `Config` or of one of its parts.

The flag, the environment variable, the key in a file, the help and
`docs/reference/configuration.md` follow from the declaration. A `Config` exists only if no setting
had a mistake.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from dnslb.config.flag_types import (
    AGENT_NAME,
    ANCHOR,
    CLASS,
    COMMAND,
    HOST,
    LABEL,
    LB_ITEM,
    MEMBER,
    MOVED,
    NAME,
    ON_OFF,
    PATH,
    SECRET,
    SUBDOMAIN,
    SWITCH,
    TEXT,
    URL,
    VERIFY_OFF,
    VERIFY_SERVER,
    ZONE_FILES,
    Address,
    Flag,
    Requirement,
    choice,
    duration,
    flags_of,
    host_port,
    integer,
    lb_items,
    listed,
    number_or_share,
)
from dnslb.config.notify import NotifyConfig
from dnslb.config.octodns_guard_tables import OctodnsTable
from dnslb.config.value_parsing import Secret
from dnslb.model.decision_settings import DriftPolicy, GuardSettings, ProviderSettings, Settings
from dnslb.model.fingerprint import digest_of
from dnslb.model.loadbalancer import LoadBalancer, Monitor
from dnslb.model.names import of_closest_zone, plain_name, provider_in
from dnslb.model.records import Capabilities

if TYPE_CHECKING:
    from dnslb.providers.bind.server import TsigKey

Election = Literal["singleton", "k8s", "raft"]
INTERVAL_S_MAX = 7 * 86400


@dataclass(frozen=True, kw_only=True)
class Config:
    """Durations in seconds. Parts that are not wanted are None.

    ``source``: the file it was read from, if any. ``lb``: load balancers as flags or environment
    give them; ``loadbalancers``: those in force. ``agents`` is what was given, or this instance;
    empty in raft mode when none was given: then the voters are the agents. ``port_given``: a
    taken port is an error. ``by_flag``: the value of each flag before defaults were worked out,
    by which a reload compares.

    ``providers``: with tables [provider.NAME], a configuration for each of them, with the load
    balancers that it publishes. There, ``provider_name`` and ``zones`` are as in
    `ProviderSettings`.
    """

    source: Flag[Path | None] = Flag("cfg", PATH, None, "the TOML file to read", toml_key="")
    election: Flag[Election] = Flag(
        "election",
        choice("singleton", "k8s", "raft"),
        None,
        "singleton: this is the only instance; raft, k8s: several elect one that writes",
        "must be given",
    )
    instance_id: Flag[str] = Flag(
        "instance-id",
        NAME,
        "",
        "unique name of this instance",
        "the host name",
        toml_key="instance-identifier",
    )
    lb: Flag[tuple[str, ...]] = Flag(
        "lb",
        listed(LB_ITEM, lb_items),
        (),
        "a load balancer: www.example.org=http://192.0.2.1:80,tcp://[2001:db8::1]:443; may be "
        "repeated",
        "none",
        live=True,
    )
    agents: Flag[tuple[str, ...]] = Flag(
        "agent",
        listed(AGENT_NAME),
        (),
        "an agent that has a vote; may be repeated; required with -etcd or -healthd-listen. This "
        "instance checks the endpoints itself only if it is one of them",
        "raft: the voters; else this instance",
        live=True,
        toml_key="agents",
    )
    provider: Flag[str | None] = Flag(
        "provider",
        choice("autodns", "bind", "file", "octodns", "powerdns"),
        None,
        "where DNS is written",
        "none: nothing is published",
    )
    owner_id: Flag[str | None] = Flag(
        "owner-id",
        NAME,
        None,
        "who owns the records there; the same on all instances that write these zones",
        "required with autodns, bind, octodns, powerdns",
    )
    upload_interval_s: Flag[float | None] = Flag(
        "zone-sync-interval-upload",
        duration(0, INTERVAL_S_MAX),
        None,
        "shortest time between two writes to one zone; the first change goes out at once",
        "1s; autodns: as its limit of requests allows; bind, and file without a reload command: "
        "50ms, growing to 1s while changes go on",
        live=True,
    )
    download_interval_s: Flag[float] = Flag(
        "zone-sync-interval-download",
        duration(1, INTERVAL_S_MAX),
        300.0,
        "time between full comparisons with the provider",
        live=True,
    )
    listen: Flag[str] = Flag(
        "listen",
        HOST,
        "127.0.0.1",
        "where /metrics, /healthz and /readyz answer: read-only, no secrets",
    )
    port: Flag[int] = Flag(
        "port",
        integer(0, 65535),
        8080,
        "their port; 0 takes any free one, as does the default if 8080 is in use",
    )
    control_socket: Flag[Path] = Flag(
        "control-socket",
        PATH,
        None,
        "the unix socket for dnslbctl, of mode 0600, or 0660 with -control-group",
        "/run/dnslb/ID.sock, else below $XDG_RUNTIME_DIR/dnslb/, else below a private directory "
        "in the temporary directory",
    )
    control_group: Flag[str | None] = Flag(
        "control-group", TEXT, None, "the group that may use the control socket", "none"
    )
    state_dir: Flag[Path] = Flag(
        "state-dir",
        PATH,
        None,
        "where dnslb stores what it has to remember",
        "/var/lib/dnslb, else $XDG_STATE_HOME/dnslb; raft: RAFT-DIR/ID",
    )
    report_max_age_s: Flag[float] = Flag(
        "report-max-age", duration(1, 3600), 45.0, "how long an agent's report counts", live=True
    )
    anchors: Flag[tuple[Monitor, ...]] = Flag(
        "anchor",
        listed(ANCHOR),
        (),
        "what every agent can reach unless its own network is broken, such as tcp://192.0.2.1:53; "
        "an agent that sees none of them has no vote; may be repeated",
        "none",
        live=True,
        toml_key="anchors",
    )
    warn_below: Flag[int | float] = Flag(
        "warn-below",
        number_or_share(0, 1000),
        0,
        "a dead endpoint is a warning if fewer endpoints of its name live than this; 100%: always",
        live=True,
    )
    adopt_existing: Flag[bool] = Flag(
        "adopt-existing",
        SWITCH,
        False,
        "change existing records that dnslb did not write, without asking",
        live=True,
    )
    drift: Flag[DriftPolicy] = Flag(
        "drift",
        choice("restore", "report", "hold"),
        "restore",
        "when somebody else changed a record of dnslb: write it again, only report it, or hold "
        "the change until you approve it",
        live=True,
    )
    verify_servers: Flag[tuple[Address, ...]] = Flag(
        "verify-servers",
        listed(VERIFY_SERVER),
        (),
        "the name servers that are asked whether they answer a change",
        "the zone's NS; with -provider file also one on this machine",
        for_provider=True,
    )
    verify_timeout_s: Flag[float] = Flag(
        "verify-timeout",
        duration(1, 3600),
        60.0,
        "how long a name server may take to answer a change before this is reported",
    )
    dry_run: Flag[bool] = Flag(
        "dry-run", SWITCH, False, "decide and show, but write nothing outside the state directory"
    )
    debug: Flag[bool] = Flag("debug", SWITCH, False, "log more", live=True)
    json_logging: Flag[bool] = Flag("json-logging", SWITCH, False, "log one JSON object a line")
    dump_http: Flag[bool] = Flag(
        "dump-http", SWITCH, False, "log HTTP to and from the provider, without secrets"
    )
    endpoint_metrics: Flag[bool | None] = Flag(
        "endpoint-metrics",
        ON_OFF,
        None,
        "whether /metrics has lines for each endpoint",
        "on with at most 1,000 endpoints",
    )
    journal_s_max: Flag[float] = Flag(
        "journal-max-age",
        duration(0, 10 * 365 * 86400),
        7 * 86400.0,
        "how long the journal goes back; 0 keeps none",
        "7 days; with k8s none, unless -state-dir is given",
    )
    journal_mb_max: Flag[int] = Flag(
        "journal-max-size", integer(1, 1_000_000), 256, "how large the journal may become, in MB"
    )
    loadbalancers: tuple[LoadBalancer, ...]
    guard: GuardSettings
    port_given: bool
    etcd: EtcdConfig | None = None
    healthd: HealthdConfig | None = None
    raft: RaftConfig | None = None
    kubernetes: KubernetesConfig | None = None
    file: FileConfig | None = None
    autodns: AutodnsConfig | None = None
    bind: BindConfig | None = None
    octodns: OctodnsConfig | None = None
    powerdns: PowerdnsConfig | None = None
    notify: NotifyConfig | None = None
    providers: tuple[Config, ...] = ()
    provider_name: str = ""
    zones: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    faults: tuple[str, ...] = ()
    """Mistakes of load balancers that are marked as faulty."""
    secrets: tuple[Secret, ...] = field(default=(), repr=False)
    by_flag: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    @cached_property
    def verify(self) -> VerifyConfig:
        is_off = self.verify_servers == (VERIFY_OFF,)
        servers = () if is_off else self.verify_servers
        return VerifyConfig(not is_off, servers, self.verify_timeout_s)

    @property
    def local_agent(self) -> str | None:
        """The agent whose checks run in this process; None where no built-in prober runs."""
        if not self.agents or self.instance_id in self.agents:
            return self.instance_id
        return None

    @property
    def endpoints_total(self) -> int:
        return sum(len(lb.as_written) for lb in self.loadbalancers)

    @property
    def by_provider(self) -> tuple[Config, ...]:
        """A configuration for each provider, which is its only one."""
        return self.providers or ((self,) if self.provider is not None else ())

    @cached_property
    def _by_zone(self) -> dict[str, list[Config]]:
        found: dict[str, list[Config]] = {}
        for one in self.by_provider:
            for zone in one.zones or ("",):
                found.setdefault(zone, []).append(one)
        return found

    def keepers_of(self, name: str) -> list[Config]:
        """Those of the providers that keep a zone or any other name; of ``name@provider``, only
        that one."""
        keepers = of_closest_zone(plain_name(name), self._by_zone) or ()
        return [one for one in keepers if provider_in(name) in ("", one.provider_name)]

    def is_kept_by(self, name: str, provider: Config) -> bool:
        """``provider``: one of `by_provider`."""
        return any(one is provider for one in self.keepers_of(name))

    @property
    def provider_text(self) -> str:
        """``bind``, or ``internal (bind), public (autodns)``; "" without one."""
        if self.provider_name:
            return f"{self.provider_name} ({self.provider})"
        return ", ".join(one.provider_text for one in self.providers) or self.provider or ""

    def to_provider(self, capabilities: Capabilities) -> ProviderSettings:
        """What the controller needs of the only provider."""
        return ProviderSettings(
            self.provider or "",
            self.provider_name,
            self.zones,
            capabilities,
            self.unverified(capabilities),
            self.place,
            self.guesses_servers,
        )

    def to_settings(
        self, providers: tuple[ProviderSettings, ...] = (), voters: tuple[str, ...] = ()
    ) -> Settings:
        """What the controller needs. ``voters``: the agents in raft mode when none were given."""
        return Settings(
            loadbalancers=self.loadbalancers,
            agents=self.agents or voters,
            local_agent=self.local_agent,
            report_max_age_s=self.report_max_age_s,
            warn_below=self.warn_below,
            guard=self.guard,
            adopt_existing=self.adopt_existing,
            drift=self.drift,
            upload_interval_s=self.upload_interval_s,
            download_interval_s=self.download_interval_s,
            providers=providers,
            dry_run=self.dry_run,
            keeps_monitor_list=self.etcd is not None,
            digest=self.digest if self.raft is not None and not self.dry_run else "",
            owner_id=self.owner_id or self.instance_id,
            anchors=self.anchors,
            unlisted=self._unlisted,
        )

    @property
    def _unlisted(self) -> str:
        """As in `Settings`."""
        others_report = self.raft is not None or self.healthd is not None or self.etcd is not None
        return "" if others_report or self.local_agent else self.instance_id

    @cached_property
    def place(self) -> str:
        """A digest of where DNS is written, and for which owner id; "" without a provider. It
        includes the name of the key, which may choose the view of a server, but no secrets, since
        they change."""
        where: tuple[object, ...]
        if self.file is not None:
            where = (os.path.abspath(self.file.directory),)
        elif self.bind is not None:
            where = (self.bind.server, self.bind.key.name)
        elif self.autodns is not None:
            where = (self.autodns.url, self.autodns.username, self.autodns.context)
        elif self.octodns is not None:
            where = (self.octodns.class_name, self.octodns.table.settings)
        elif self.powerdns is not None:
            where = (self.powerdns.url,)
        else:
            return ""
        return digest_of((self.provider, self.owner_id or "", *where), 8).hex()

    def place_after(self, reloaded: Config) -> str:
        """The place after a reload. Of the place, it can change BIND's server and key."""
        if self.bind is None or reloaded.bind is None:
            return self.place
        return replace(self, bind=reloaded.bind).place

    @cached_property
    def digest(self) -> str:
        """A digest of all that decisions depend on and that all members must have alike
        (`safety.md` 3.5)."""
        sources = [(lb.name, lb.sources) for lb in self.loadbalancers if lb.sources]
        visited = [(lb.name, lb.visits.servers) for lb in self.loadbalancers if lb.visits.servers]
        anchors = [self.anchors] if self.anchors else []
        shared = (self.loadbalancers, self.agents, self.guard, *sources, *visited, *anchors)
        return digest_of(shared, 8).hex()

    @property
    def guesses_servers(self) -> bool:
        """Whether nobody says which name servers read what is written."""
        return self.file is not None and not self.verify.servers

    def unverified(self, capabilities: Capabilities) -> str | None:
        """Why no server is asked whether changes are published."""
        if not self.verify.enabled:
            return "-verify-servers is off"
        if not self.verify.servers and not capabilities.verifiable:
            return "it is not known which servers answer; -verify-servers names them"
        return None


@dataclass(frozen=True, slots=True)
class VerifyConfig:
    """``servers`` empty: the name servers of the zone, if the provider has some."""

    enabled: bool
    servers: tuple[Address, ...]
    timeout_s: float


@dataclass(frozen=True, slots=True)
class TlsPaths:
    """PEM files. The code that uses them checks which ones are needed."""

    ca: Path | None = None
    crt: Path | None = None
    key: Path | None = None


@dataclass(frozen=True, kw_only=True)
class EtcdConfig:
    needs: ClassVar[Requirement] = ("etcd", "")
    urls: Flag[tuple[str, ...]] = Flag(
        "etcd", listed(URL), (), "the etcd that healthd writes to; may be repeated", "none"
    )
    api: Flag[str] = Flag(
        "etcd-api",
        choice("auto", "v2", "v3"),
        "auto",
        "auto: v2 where /v2/keys answers, v3 only where it does not",
    )
    interval_monitoring_s: Flag[float] = Flag(
        "etcd-interval-monitoring",
        duration(1, INTERVAL_S_MAX),
        10.0,
        "longest time between two checks of the monitor list in etcd; a longer one counts as 10 s",
    )
    ca: Flag[Path | None] = Flag(
        "etcd-ca", PATH, None, "the CA of etcd's certificate", "the system's"
    )
    crt: Flag[Path | None] = Flag("etcd-crt", PATH, None, "our certificate for etcd", "none")
    key: Flag[Path | None] = Flag("etcd-key", PATH, None, "its key", "none")
    user: Flag[str | None] = Flag("etcd-user", TEXT, None, "user at etcd", "none")
    password: Flag[Secret | None] = Flag("etcd-password", SECRET, None, "its password", "none")

    @property
    def tls(self) -> TlsPaths:
        return TlsPaths(self.ca, self.crt, self.key)


@dataclass(frozen=True, kw_only=True)
class RaftConfig:
    """``bind``: the address to listen on; without a host, all of them. ``directory``: that of this
    instance."""

    needs: ClassVar[Requirement] = ("election", "raft")
    address: Flag[Address] = Flag(
        "raft-address",
        host_port(),
        None,
        "where the other members reach this one",
        "required with raft",
    )
    bind: Flag[Address] = Flag(
        "raft-listen",
        host_port(),
        None,
        "the address to listen on, if it is another one",
        "-raft-address; all addresses if that has a host name",
    )
    directory: Flag[Path] = Flag(
        "raft-dir",
        PATH,
        None,
        "where dnslb makes the directory of this instance",
        "required with raft",
    )
    bootstrap: Flag[bool] = Flag(
        "raft-bootstrap",
        SWITCH,
        False,
        "found a new cluster; does nothing if this instance belongs to one",
    )
    first_members: Flag[tuple[tuple[str, Address], ...]] = Flag(
        "raft-first-members",
        listed(MEMBER),
        (),
        "the members that begin a new cluster together, as soon as all have met; does nothing if "
        "this instance belongs to one",
        "none",
    )
    new_epoch: Flag[bool] = Flag(
        "raft-new-epoch",
        SWITCH,
        False,
        "let a new cluster take zones over from earlier instances with the same owner id",
    )
    profile: Flag[str] = Flag(
        "raft-profile",
        choice("lan", "wan"),
        "lan",
        "lan: election 0.4-0.8 s, heartbeat 0.1 s, lease 0.4 s; wan: 1.0-2.0, 0.25, 1.0",
    )
    ca: Flag[Path | None] = Flag(
        "raft-ca",
        PATH,
        None,
        "the CA for TLS between members and with operators; without it only loopback addresses "
        "are allowed, unless -raft-insecure is set",
        "none",
    )
    crt: Flag[Path | None] = Flag("raft-crt", PATH, None, "this member's certificate", "none")
    key: Flag[Path | None] = Flag("raft-key", PATH, None, "its key", "none")
    insecure: Flag[bool] = Flag(
        "raft-insecure", SWITCH, False, "allow other than loopback addresses without TLS"
    )
    moved: Flag[tuple[tuple[Address, Address], ...]] = Flag(
        "raft-moved",
        listed(MOVED),
        (),
        "the new address of a member that has moved; may be repeated",
        "none",
    )

    @property
    def tls(self) -> TlsPaths | None:
        """None: only loopback addresses are served, unless ``insecure``."""
        return TlsPaths(self.ca, self.crt, self.key) if self.ca else None


@dataclass(frozen=True, kw_only=True)
class KubernetesConfig:
    needs: ClassVar[Requirement] = ("election", "k8s")
    kubeconfig: Flag[Path | None] = Flag(
        "k8s-kubeconfig", PATH, None, "how to reach the API server", "in-cluster"
    )
    lock_name: Flag[str] = Flag("k8s-lock-name", SUBDOMAIN, "dnslb", "name of the Lease")
    lock_namespace: Flag[str] = Flag(
        "k8s-lock-namespace", LABEL, None, "its namespace", "required with k8s"
    )
    lease_duration_s: Flag[float] = Flag(
        "k8s-lease-duration",
        duration(1, 3600),
        15.0,
        "how long after its last renewal another instance may take the Lease",
    )
    renew_deadline_s: Flag[float] = Flag(
        "k8s-renew-deadline",
        duration(1, 3600),
        10.0,
        "how long after its last renewal the holder may still write",
    )
    retry_period_s: Flag[float] = Flag(
        "k8s-retry-period", duration(0.1, 3600), 2.0, "time between two renewals"
    )


@dataclass(frozen=True, kw_only=True)
class HealthdConfig:
    """The receiver of agents' reports."""

    needs: ClassVar[Requirement] = ("healthd-listen", "")
    listen: Flag[Address] = Flag(
        "healthd-listen",
        host_port(),
        None,
        "receive the reports of health agents here, with mutual TLS",
        "off",
    )
    ca: Flag[Path] = Flag(
        "healthd-ca",
        PATH,
        None,
        "the CA of the agents' certificates",
        "required with -healthd-listen",
    )
    crt: Flag[Path] = Flag(
        "healthd-crt", PATH, None, "the receiver's certificate", "required with -healthd-listen"
    )
    key: Flag[Path] = Flag("healthd-key", PATH, None, "its key", "required with -healthd-listen")


@dataclass(frozen=True, kw_only=True)
class AutodnsConfig:
    needs: ClassVar[Requirement] = ("provider", "autodns")
    username: Flag[str] = Flag(
        "autodns-username", TEXT, None, "user at AutoDNS", "required with autodns"
    )
    password: Flag[Secret] = Flag(
        "autodns-password", SECRET, None, "its password", "required with autodns", live=True
    )
    context: Flag[int] = Flag("autodns-context", integer(1, 2**31 - 1), 4, "the user's context")
    url: Flag[str] = Flag("autodns-url", URL, "https://api.autodns.com/v1", "where the API is")
    bulk: Flag[bool] = Flag(
        "autodns-bulk",
        SWITCH,
        False,
        "change many zones in one call; not yet tried on the live service",
    )


@dataclass(frozen=True, kw_only=True)
class BindConfig:
    """``key``: read from ``key_file``."""

    needs: ClassVar[Requirement] = ("provider", "bind")
    server: Flag[Address] = Flag(
        "bind-server",
        host_port(53),
        None,
        "the primary that takes updates (RFC 2136)",
        "required with bind",
        live=True,
    )
    key_file: Flag[Path] = Flag(
        "bind-key-file",
        PATH,
        None,
        "its TSIG key, as tsig-keygen writes it",
        "required with bind",
        live=True,
    )
    ownership: Flag[bool] = Flag(
        "bind-ownership", ON_OFF, True, "keep the fencing marker, a TXT record, in each zone", "on"
    )
    key: TsigKey = field(repr=False)


@dataclass(frozen=True, kw_only=True)
class FileConfig:
    needs: ClassVar[Requirement] = ("provider", "file")
    directory: Flag[Path] = Flag(
        "file-dir",
        PATH,
        None,
        "the directory of the zone files: ZONE.zone, db.ZONE or ZONE.db",
        "required with file",
    )
    zones: Flag[tuple[tuple[str, Path], ...]] = Flag(
        "file-zones", ZONE_FILES, (), "zone files that lie elsewhere or have other names"
    )
    reload_command: Flag[str | None] = Flag(
        "file-reload-command",
        COMMAND,
        None,
        "command to run after a zone file was changed; {zone} and {file} are filled in",
        "none",
        live=True,
    )
    shared: Flag[bool] = Flag("file-shared", SWITCH, False, "all instances see the same directory")


@dataclass(frozen=True, kw_only=True)
class OctodnsConfig:
    """``table``: the table [octodns] of the file."""

    needs: ClassVar[Requirement] = ("provider", "octodns")
    class_name: Flag[str] = Flag(
        "octodns-class",
        CLASS,
        None,
        "an octoDNS provider class; its settings are in the table [octodns]",
        "required with octodns",
    )
    table: OctodnsTable


@dataclass(frozen=True, kw_only=True)
class PowerdnsConfig:
    needs: ClassVar[Requirement] = ("provider", "powerdns")
    url: Flag[str] = Flag(
        "powerdns-url", URL, "http://127.0.0.1:8081", "the web server in PowerDNS"
    )
    key: Flag[Secret] = Flag(
        "powerdns-key", SECRET, None, "its API key", "required with powerdns", live=True
    )


FLAGS: tuple[Flag[Any], ...] = tuple(
    flag
    for part in (
        Config,
        EtcdConfig,
        RaftConfig,
        KubernetesConfig,
        HealthdConfig,
        AutodnsConfig,
        BindConfig,
        FileConfig,
        OctodnsConfig,
        PowerdnsConfig,
    )
    for flag in flags_of(part)
)
"""In the order of the help and of the reference."""
FLAGS_BY_NAME: dict[str, Flag[Any]] = {flag.name: flag for flag in FLAGS}
FLAGS_BY_KEY: dict[str, Flag[Any]] = {flag.key: flag for flag in FLAGS if flag.key}
TABLES = ("lb", "guard", "notify", "octodns")
"""What a file may have beside flags: `lb` is the flag's name and a table at once."""
