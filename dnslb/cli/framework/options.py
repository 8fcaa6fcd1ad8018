"""The options of all ``dnslb`` commands except the daemon and the agent.

They are declared apart from the commands so that help and completion need no slow imports.
"""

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

DEFAULT_PKI_DIRECTORY = Path("pki")


def _switch_option(name: str, help_text: str) -> Flag[bool]:
    return Flag(name, SWITCH, False, help_text)


def _text_option(name: str, placeholder: str, help_text: str) -> Flag[str | None]:
    return Flag(name, TEXT.with_placeholder(placeholder), None, help_text)


def _path_option(name: str, placeholder: str, help_text: str) -> Flag[Path | None]:
    return Flag(name, PATH.with_placeholder(placeholder), None, help_text)


def _repeatable_option(name: str, placeholder: str, help_text: str) -> Flag[tuple[str, ...]]:
    return Flag(name, repeated(TEXT.with_placeholder(placeholder)), (), f"{help_text}; repeatable")


CONFIG = _path_option("cfg", "FILE", "the configuration file of the daemon")
"""The --config flag, declared here only for the help pages; `load_config` parses it."""
RECEIVER_LABEL_FLAG = _repeatable_option(
    "label", "KEY=VALUE", "test only the receivers whose match selects a name with these labels"
)
JSON_FLAG = _switch_option("json", "print the result as JSON")

# Options of `init` and `config convert`.
OUTPUT_FILE_FLAG = _path_option(
    "o", "FILE", "write to FILE instead of standard output; never overwrites a configuration"
)
INIT_OWNER_ID_FLAG = _text_option(
    "owner-id",
    "ID",
    "owner id for the ownership marker (default: the one in the zone's marker, else the zone name)",
)
INIT_NOTIFY_FLAG = _repeatable_option(
    "notify", "URL", "send alerts and failovers to this mail, chat or paging service"
)
INIT_CA_FLAG = _path_option(
    "ca", "FILE", "verify the servers' certificates with this CA (PEM) instead of the system's"
)
INIT_SERVER_FLAG = _repeatable_option(
    "server", "HOST", "name the machine that has this host name's addresses after its first label"
)
INIT_GUESS_FLAG = _switch_option(
    "guess-paths", "if the web server itself answers /, try common health paths without asking"
)
CONVERT_OWNER_FLAG: Flag[str | None] = Flag(
    "owner-id",
    NAME.with_placeholder("ID"),
    None,
    "owner id for the ownership marker (default: derived from the configured names)",
)

# Options of `check`, `plan`, `simulate` and `replay`.
OFFLINE_FLAG = _switch_option("offline", "skip the health checks; send nothing over the network")
CANARY_FLAG = _text_option(
    "canary",
    "NAME",
    "also rehearse a failover with a test record at NAME, and measure how long that takes; NAME "
    "must be unused",
)
CHECK_FLAG = _switch_option("check", "also exit with 1 if there is a critical problem")
APPLY_FLAG = _text_option(
    "apply", "ID", "have the running dnslb apply exactly the plan with this ID"
)
DOWN_FLAG = _repeatable_option(
    "down", "TARGET", "what fails: a server, an endpoint, site:NAME or agent:NAME"
)
SINCE_FLAG = _text_option(
    "since",
    "TIME",
    "start time: a duration ago (15m), a UTC time (03:12) or an RFC 3339 timestamp (default: "
    "24h ago; with --journal, the start of the journal)",
)
JOURNAL_FLAG = _path_option(
    "journal",
    "DIR",
    "replay a copied journal; without --config, use the configuration recorded in it",
)
EXACT = _switch_option("exact", "compare every decision, not only DNS changes")

# Options of `steer`.
STEER_CHECK_FLAG = _switch_option("check", "exit with 1 if a record differs from the configuration")

# Options of `dnslb demo`.
DURATION_S: Flag[float] = Flag(
    "duration",
    ValueKind("S", EXPECTED_DURATION, parse_duration),
    60.0,
    "how long to run, in seconds (default: 60)",
)
PLAIN_FLAG = _switch_option("plain", "no colours or line wrapping")
CLUSTER_FLAG = _switch_option("cluster", "demonstrate what happens when the cluster's leader fails")

# Options of `adopt`, `fence reset` and `raft recover`.
ALL_FLAG = _switch_option("all", "act on all configured zones instead of ZONE")
FROM_OWNER_FLAG = _text_option(
    "from", "OWNER", "the current owner id; replaces the confirmation prompt"
)
YES_FLAG = _switch_option("yes", "do not ask for confirmation")
DEAD_FLAG = _repeatable_option("dead", "ID", "confirm that this member is permanently lost")
FROM_SNAPSHOT_FLAG = _path_option(
    "from", "FILE", "restore a snapshot from 'dnslbctl raft snapshot save'"
)
DRY_RUN_FLAG = _switch_option("dry-run", "show what would be done, and change nothing")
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
PKI_DIR_FLAG: Flag[Path] = Flag(
    "dir",
    PATH.with_placeholder("DIR"),
    DEFAULT_PKI_DIRECTORY,
    f"directory of the CA and its certificates (default: {DEFAULT_PKI_DIRECTORY})",
)
VALID_DAYS_FLAG: Flag[int | None] = Flag(
    "days", integer(1, CA_DAYS), None, f"days until the certificate expires (default: {CERT_DAYS})"
)
CA_DAYS_FLAG = replace(VALID_DAYS_FLAG, help=f"days until the CA expires (default: {CA_DAYS})")

# Options of `cluster`.
SHARED_CONFIG_FLAG = _path_option(
    "cfg", "FILE", "the configuration that all members share; remembered for later cluster commands"
)
AGENT_FLAG = _repeatable_option("agent", "ID=HOST", "a host that only runs health checks")
CLUSTER_DIR_FLAG = replace(
    PKI_DIR_FLAG, help=f"directory of the CA and cluster.json (default: {DEFAULT_PKI_DIRECTORY})"
)
LISTEN_FLAG = _text_option(
    "listen", "HOST[:PORT]", "the local address of this host, if it is behind NAT"
)
INSTALL_DIR_FLAG = _path_option(
    "dir",
    "DIR",
    "install into DIR instead of /etc/dnslb and /var/lib/dnslb, and do not start the service",
)
