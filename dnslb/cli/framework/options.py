"""The options of all ``dnslb`` commands except the daemon and the agent.

They are declared apart from the commands so that help and completion need no slow imports.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from dnslb.cli.framework.certificate_roles_lifetimes import CA_DAYS, CERT_DAYS, ROLES, Role
from dnslb.config.syntax.flag_types import (
    HOST,
    NAME,
    PATH,
    SWITCH,
    TEXT,
    Flag,
    ValueKind,
    choice,
    integer,
    repeated,
)
from dnslb.config.syntax.value_parsing import EXPECTED_DURATION, parse_duration

_FILE, _DIRECTORY = PATH.with_placeholder("FILE"), PATH.with_placeholder("DIR")
DEFAULT_PKI_DIRECTORY = Path("pki")

CONFIG: Flag[Path | None] = Flag("cfg", _FILE, None, "the configuration file of the daemon")
"""The --config flag, declared here only for the help pages; `load_config` parses it."""
JSON_FLAG: Flag[bool] = Flag("json", SWITCH, False, "print the result as JSON")

# Options of `init` and `config convert`.
OUT_FLAG: Flag[Path | None] = Flag(
    "o", _FILE, None, "write to FILE instead of standard output; never overwrites a configuration"
)
INIT_OWNER_ID_FLAG: Flag[str | None] = Flag(
    "owner-id",
    TEXT.with_placeholder("ID"),
    None,
    "owner id for the ownership marker (default: the one in the zone's marker, else the zone name)",
)
CONVERT_OWNER_FLAG: Flag[str | None] = Flag(
    "owner-id",
    NAME.with_placeholder("ID"),
    None,
    "owner id for the ownership marker (default: derived from the configured names)",
)

# Options of `check`, `plan`, `simulate` and `replay`.
OFFLINE_FLAG: Flag[bool] = Flag(
    "offline", SWITCH, False, "skip the health checks; send nothing over the network"
)
CANARY_FLAG: Flag[str | None] = Flag(
    "canary",
    TEXT.with_placeholder("NAME"),
    None,
    "also rehearse a failover with a test record at NAME, and measure how long that takes; NAME "
    "must be unused",
)
CHECK: Flag[bool] = Flag("check", SWITCH, False, "also exit with 1 if there is a critical problem")
APPLY_FLAG: Flag[str | None] = Flag(
    "apply",
    TEXT.with_placeholder("ID"),
    None,
    "have the running dnslb apply exactly the plan with this ID",
)
DOWN_FLAG: Flag[tuple[str, ...]] = Flag(
    "down",
    repeated(TEXT.with_placeholder("TARGET")),
    (),
    "what fails: an endpoint, site:NAME or agent:NAME; repeatable",
)
SINCE_FLAG: Flag[str | None] = Flag(
    "since",
    TEXT.with_placeholder("TIME"),
    None,
    "start time: a duration ago (15m), a UTC time (03:12) or an RFC 3339 timestamp (default: "
    "24h ago; with --journal, the start of the journal)",
)
JOURNAL_FLAG: Flag[Path | None] = Flag(
    "journal",
    _DIRECTORY,
    None,
    "replay a copied journal; without --config, use the configuration recorded in it",
)
EXACT: Flag[bool] = Flag("exact", SWITCH, False, "compare every decision, not only DNS changes")

# Options of `dnslb demo`.
DURATION_S: Flag[float] = Flag(
    "duration",
    ValueKind("S", EXPECTED_DURATION, parse_duration),
    60.0,
    "how long to run, in seconds (default: 60)",
)
PLAIN_FLAG: Flag[bool] = Flag("plain", SWITCH, False, "no colours or line wrapping")
CLUSTER_FLAG: Flag[bool] = Flag(
    "cluster", SWITCH, False, "demonstrate what happens when the cluster's leader fails"
)

# Options of `adopt`, `fence reset` and `raft recover`.
ALL_FLAG: Flag[bool] = Flag("all", SWITCH, False, "act on all configured zones instead of ZONE")
FROM_OWNER_FLAG: Flag[str | None] = Flag(
    "from",
    TEXT.with_placeholder("OWNER"),
    None,
    "the current owner id; replaces the confirmation prompt",
)
YES_FLAG: Flag[bool] = Flag("yes", SWITCH, False, "do not ask for confirmation")
DEAD_FLAG: Flag[tuple[str, ...]] = Flag(
    "dead",
    repeated(TEXT.with_placeholder("ID")),
    (),
    "confirm that this member is permanently lost; repeatable",
)
FROM_SNAPSHOT_FLAG: Flag[Path | None] = Flag(
    "from", _FILE, None, "restore a snapshot from 'dnslbctl raft snapshot save'"
)
DRY_RUN: Flag[bool] = Flag("dry-run", SWITCH, False, "show what would be done, and change nothing")
"""The --dry-run flag, declared here only for the help pages; `load_config` parses it."""

# Options of `pki`.
ROLE_FLAG: Flag[Role | None] = Flag(
    "role",
    choice(*ROLES).with_placeholder("ROLE"),
    None,
    "member: a dnslb instance; NAME is its --instance-id\n"
    "operator: a dnslbctl user who may run all commands\n"
    "viewer: a dnslbctl user with read-only access\n"
    "agent: a health check agent; NAME is its --name",
)
HOST_FLAG: Flag[tuple[str, ...]] = Flag(
    "host", repeated(HOST), (), "a host name or IP address of the member; repeatable"
)
PKI_DIRECTORY: Flag[Path] = Flag(
    "dir",
    _DIRECTORY,
    DEFAULT_PKI_DIRECTORY,
    f"directory of the CA and its certificates (default: {DEFAULT_PKI_DIRECTORY})",
)
VALID_DAYS_FLAG: Flag[int | None] = Flag(
    "days", integer(1, CA_DAYS), None, f"days until the certificate expires (default: {CERT_DAYS})"
)
CA_DAYS_FLAG = replace(VALID_DAYS_FLAG, help=f"days until the CA expires (default: {CA_DAYS})")

# Options of `cluster`.
SHARED_CONFIG_FLAG: Flag[Path | None] = Flag(
    "cfg",
    _FILE,
    None,
    "the configuration that all members share; remembered for later cluster commands",
)
AGENT_FLAG: Flag[tuple[str, ...]] = Flag(
    "agent",
    repeated(TEXT.with_placeholder("ID=HOST")),
    (),
    "a host that only runs health checks; repeatable",
)
CLUSTER_DIRECTORY: Flag[Path] = Flag(
    "dir",
    _DIRECTORY,
    DEFAULT_PKI_DIRECTORY,
    f"directory of the CA and cluster.json (default: {DEFAULT_PKI_DIRECTORY})",
)
LISTEN_FLAG: Flag[str | None] = Flag(
    "listen",
    TEXT.with_placeholder("HOST[:PORT]"),
    None,
    "the local address of this host, if it is behind NAT",
)
INSTALL_DIR_FLAG: Flag[Path | None] = Flag(
    "dir",
    _DIRECTORY,
    None,
    "install into DIR instead of /etc/dnslb and /var/lib/dnslb, and do not start the service",
)
