"""``dnslb pki init`` and ``dnslb pki issue``: create a CA, and issue certificates with roles.

Both work offline and need no configuration.
"""

import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from dnslb.cli.certificates.ca import (
    CertificateAuthority,
    CertificateFiles,
    CertificateRequest,
    create_ca,
)
from dnslb.cli.framework.arguments import Arguments, parse_arguments
from dnslb.cli.framework.certificate_roles_lifetimes import CA_DAYS
from dnslb.cli.framework.help_pages import PKI_INIT_PAGE, PKI_ISSUE_PAGE
from dnslb.cli.framework.options import (
    DEFAULT_PKI_DIRECTORY,
    HOST_FLAG,
    PKI_DIR_FLAG,
    ROLE_FLAG,
    VALID_DAYS_FLAG,
)
from dnslb.config.syntax.errors import describe_value
from dnslb.config.syntax.flag_types import NAME, Flag
from dnslb.config.syntax.value_parsing import is_world_readable, world_readable_warning
from dnslb.errors import DnslbError
from dnslb.model.typo_hints import typo_hint
from dnslb.net.clock import wall_s

_HOSTS_MAX = 64
OPTIONS = (ROLE_FLAG, HOST_FLAG, PKI_DIR_FLAG, VALID_DAYS_FLAG)
USAGE = {"init": PKI_INIT_PAGE.usage, "issue": PKI_ISSUE_PAGE.usage}


def run(argv: Sequence[str]) -> int:
    """Run ``dnslb pki init`` or ``dnslb pki issue``, and return 0.

    Raises `DnslbError` on failure.
    """
    handlers: dict[str, Callable[[Arguments], None]] = {"init": _init_ca, "issue": _issue_cert}
    action = argv[0] if argv else ""
    if action not in handlers:
        hint = (f", not {action[:80]!r}" if action else "") + typo_hint(action, handlers)
        raise DnslbError(f"'dnslb pki' needs the subcommand init or issue{hint}")
    arguments = parse_arguments(argv[1:], OPTIONS, USAGE[action], takes_daemon_flags=False)
    arguments.reject_repeated_options()
    handlers[action](arguments)
    return 0


def _init_ca(arguments: Arguments) -> None:
    if arguments.args:
        raise DnslbError(
            f"pki init takes no name, {describe_value(arguments.args[0])}\nusage: {USAGE['init']}"
        )
    issue_flags: tuple[Flag[Any], ...] = (HOST_FLAG, ROLE_FLAG)
    for flag in issue_flags:
        if arguments[flag]:
            raise DnslbError(f"pki init does not take --{flag.name}\nusage: {USAGE['init']}")
    directory = arguments[PKI_DIR_FLAG]
    files = create_ca(directory, arguments[VALID_DAYS_FLAG] or CA_DAYS, wall_s())
    print(f"Created {files.cert_path}. Every member, agent and dnslbctl user needs a copy.")
    print(f"Keep {files.key} private: anyone who has it can issue member certificates.")
    print(f"This CA is valid until {files.expires_at:%Y-%m-%d}. Next, for each instance:")
    dir_option = "" if directory == DEFAULT_PKI_DIRECTORY else f" --dir {directory}"
    print(f"  dnslb pki issue INSTANCE-ID --role member --host HOST{dir_option}")


def _issue_cert(arguments: Arguments) -> None:
    request = _build_request(arguments, arguments.single_positional("name", USAGE["issue"]))
    directory = arguments[PKI_DIR_FLAG]
    authority = CertificateAuthority(directory, wall_s())
    if is_world_readable(directory / "ca.key"):
        print(f"dnslb: warning: {world_readable_warning(directory / 'ca.key')}", file=sys.stderr)
    files = authority.issue_to_files(request)
    print("\n".join(_next_steps(request, files, directory / "ca.crt")))


def _build_request(arguments: Arguments, name: str) -> CertificateRequest:
    role = arguments[ROLE_FLAG]
    if role is None:
        raise DnslbError(f"--role is missing: expected {ROLE_FLAG.kind.expected}")
    try:
        NAME.read(name)
    except ValueError:
        raise DnslbError(
            f"invalid name: expected {NAME.expected}, {describe_value(name)}"
        ) from None
    if name.lower() == "ca":
        raise DnslbError(f"the name {name!r} is reserved for the CA's own files; choose another")
    hosts = tuple(host.rstrip(".") for host in arguments[HOST_FLAG])
    if len(hosts) > _HOSTS_MAX:
        raise DnslbError(f"--host is given {len(hosts)} times; the limit is {_HOSTS_MAX}")
    if role == "member" and not hosts:
        raise DnslbError(
            "a member needs --host for each name or address that others use to reach it. "
            "Include the host names used in its --raft-address and in the agents' --upstream"
        )
    if role != "member" and hosts:
        raise DnslbError(f"--host is only for members; omit it for a certificate with role {role}")
    return CertificateRequest(name, role, hosts, arguments[VALID_DAYS_FLAG])


def _next_steps(request: CertificateRequest, files: CertificateFiles, ca_path: Path) -> list[str]:
    lines = [f"Created {files.cert_path} and {files.key} for {request.role} {request.name}"]
    lines[0] += f" at {', '.join(request.hosts)}" if request.hosts else ""
    lines[0] += f", valid until {files.expires_at:%Y-%m-%d}."
    lines.append(
        f"Copy both files and {ca_path} to the host that will use them. Keep the key private (mode "
        "0600). Usage:"
    )

    def tls_flags(prefix: str) -> str:
        return f"{prefix}ca {ca_path} {prefix}crt {files.cert_path} {prefix}key {files.key}"

    if request.role == "member":
        raft_flags = tls_flags("--raft-")
        healthd_flags = tls_flags("--healthd-")
        lines.append(f"  between members:     dnslb --instance-id {request.name} {raft_flags}")
        lines.append(f"  for agents' reports: dnslb --healthd-listen HOST:PORT {healthd_flags}")
    elif request.role == "agent":
        command = f"dnslb agent --name {request.name} --upstream https://HOST:PORT"
        lines.append(f"  {command} {tls_flags('--')}")
    else:
        lines.append(f"  dnslbctl --leader multi:///HOST:PORT,HOST:PORT {tls_flags('--')} status")
    return lines
