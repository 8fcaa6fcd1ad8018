"""``dnslb cluster join FILE``: sets up this machine as a cluster member or agent, and starts the
service.

FILE is this machine's host file, a bundle of its configuration and private keys. All checks run
before anything is changed. The command can be repeated: `certificate_renewal` decides what changes
on a machine that is already set up.
"""

import os
import re
import tempfile
from pathlib import Path
from typing import NamedTuple

import msgspec
import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.codec import to_time
from dnslb.api.messages import Status
from dnslb.api.text import join_limited
from dnslb.cli.cluster import certificate_renewal, host_file, systemd_and_address_checks
from dnslb.cli.cluster.certificate_renewal import CA_FILES, InstallPlan
from dnslb.cli.cluster.config_files import ConfigFiles, Settings
from dnslb.cli.cluster.host_config import ETC, STATE_DIR, included_directories, write_copy
from dnslb.cli.cluster.host_file import (
    HOST_SETTINGS,
    SECRETS,
    SETTINGS,
    HostFile,
    is_config_file,
    is_key_file,
)
from dnslb.cli.cluster.install_files import (
    NewFile,
    back_up,
    has_only_comments,
    read_installed_file,
    replace_files,
)
from dnslb.cli.cluster.manage_hosts import REPORT_PORT
from dnslb.cli.cluster.single_instance_zone_handover import hand_over
from dnslb.cli.cluster.systemd_and_address_checks import FileOwnership, SystemdService
from dnslb.cli.framework.control_client import call_control_api
from dnslb.config.host_requirements import host_requirements
from dnslb.config.load import default_control_socket, load_config
from dnslb.config.syntax.errors import ConfigProblems, describe_value
from dnslb.config.syntax.flag_types import Address, host_port
from dnslb.config.syntax.toml_values import toml_value
from dnslb.election.raft.storage.sibling_directories import SiblingMember, find_siblings
from dnslb.election.state_directory import is_in_use
from dnslb.errors import DnslbError, LocalError
from dnslb.net.clock import wall_s
from dnslb.net.listeners import join_address, split_address
from dnslb.net.system.file_io_timeouts import check_can_create
from dnslb.net.system.path_checks import exists

CLOCK_SKEW_S_MAX = 60.0
LEADER_WAIT_TIMEOUT_S = 10.0
POLL_INTERVAL_S = 0.2
SECRET_MODE = 0o600
SETTINGS_MODE = 0o640
AGENT_FILES = {"ca": "ca.crt", "crt": "agent.crt", "key": "agent.key"}


class InstallTarget(NamedTuple):
    """The directories that a host file is installed into, and the service that runs dnslb."""

    etc: Path
    state: Path
    service: SystemdService | None
    """The systemd service; None if the operator starts the daemon by hand."""


def join(path: Path, directory: Path | None, listen_address: str | None) -> None:
    """Install the host file at ``path``, and start dnslb. Raises `DnslbError` on failure.

    ``directory`` replaces the service's standard directories. ``listen_address`` is the local
    address of a host behind NAT.
    """
    file = host_file.read(path)
    bind_address = None if listen_address is None else _parse_listen_address(file, listen_address)
    unit = "dnslb" if file.role == "member" else "dnslb-agent"
    if directory is None:
        service = SystemdService(unit)
        target = InstallTarget(Path(ETC), Path(STATE_DIR), service if service.exists else None)
    else:
        target = InstallTarget(directory.absolute(), directory.absolute() / "state", None)
    _check_clock(file, path)
    _check_writable(target.etc)
    if file.role == "member":
        _join_member(file, _offered_config(file, target.etc, bind_address), target)
    else:
        # An agent opens no port.
        address = bind_address.host if bind_address else file.address
        _join_agent(msgspec.structs.replace(file, address=address), target)
    print(f"Delete {path} from this host now: it contains private keys.")


# ------------------------------------------------------------------------------------- checks


def _check_clock(file: HostFile, path: Path) -> None:
    now = wall_s()
    if now < file.made_wall - CLOCK_SKEW_S_MAX:
        raise DnslbError(
            f"this host's clock is wrong: it shows {to_time(now)}, but {path} was created at "
            f"{to_time(file.made_wall)}. TLS and TSIG need the correct time, so set the clock "
            "with timedatectl. Nothing was changed."
        )
    if now >= file.ends_wall:
        raise DnslbError(
            f"the certificate in {path} expired at {to_time(file.ends_wall)}: create a new "
            f"host file with dnslb cluster renew {file.id}. Nothing was changed."
        )


def _check_writable(etc_dir: Path) -> None:
    try:
        check_can_create(etc_dir)
    except PermissionError as error:
        raise LocalError(f"permission denied for {etc_dir}: run the command with sudo") from error
    except OSError as error:
        raise LocalError(f"{etc_dir} cannot be used: {error.strerror}") from error


def _parse_listen_address(file: HostFile, text: str) -> Address:
    default_port = split_address(file.address)[1] if file.role == "member" else 0
    try:
        address: Address = host_port(default_port).read(text)
    except ValueError:
        raise DnslbError(
            f"--listen: expected a host or HOST:PORT, {describe_value(text)}"
        ) from None
    return address


def _check_addresses(file: HostFile, settings: Settings, state_dirs: set[Path]) -> None:
    """Raise `DnslbError` unless a member with these settings can listen on this host."""
    listen_addresses = [settings.get("raft-listen", settings["raft-address"])]
    listen_addresses += [settings["healthd-listen"]] if "healthd-listen" in settings else []
    is_running = any(is_in_use(path) for state_dir in state_dirs for path in state_dir.glob("*/"))
    for address in listen_addresses:
        systemd_and_address_checks.check_bindable(str(address), file.id, allow_in_use=is_running)


def _check_no_other_member(file: HostFile, siblings_by_id: dict[str, SiblingMember]) -> None:
    """Raise `DnslbError` if this host has the state of another member."""
    if other_ids := siblings_by_id.keys() - {file.id}:
        sibling = siblings_by_id[min(other_ids)]
        raise DnslbError(
            f"{sibling.directory} contains the Raft state of {sibling.id}, but the host file is "
            f"for {file.id}. If {sibling.id} is permanently gone, move that directory away. "
            "Nothing was changed."
        )


def _is_set_up(file: HostFile, etc: Path, settings: Settings, member: SiblingMember | None) -> bool:
    """Return whether this host is already configured as the member that the host file describes, in
    the same cluster.

    ``member`` is the member's existing Raft directory, if any. Raises `DnslbError` if that
    directory exists but the host file cannot be used to renew the member's certificate.
    """
    if "raft-ca" not in settings:
        return False
    ca_file = Path(str(settings["raft-ca"]))
    trusts_cluster_ca = certificate_renewal.trusts_cluster_ca(ca_file, file)
    is_managed = certificate_renewal.uses_managed_certificate(settings, "raft", etc)
    if member is None:
        return trusts_cluster_ca and is_managed and settings.get("instance-identifier") == file.id
    if not exists(ca_file):
        raise DnslbError(
            f"{ca_file} does not exist: copy ca.crt there from the cluster's CA directory. "
            "Nothing was changed."
        )
    if not trusts_cluster_ca:
        raise DnslbError(
            f"{file.id} is a member of a different cluster: the CA installed on this host "
            "differs from the CA in the host file. If the old cluster is permanently gone, "
            f"stop dnslb here and move {member.directory} away. Nothing was changed."
        )
    if not is_managed:
        raise DnslbError(
            f"{etc / SETTINGS} uses certificate files that dnslb cluster does not manage: "
            "renew them by hand (docs/operations/security.md). Nothing was changed."
        )
    return True


def _validate_config(file: HostFile, config: ConfigFiles, etc_dir: Path) -> None:
    """Validate the host file's configuration in a temporary directory.

    Raises `DnslbError` if invalid.
    """
    with tempfile.TemporaryDirectory() as name:
        prefixes = _escaped_prefix(etc_dir / SECRETS), _escaped_prefix(Path(name, SECRETS))
        write_copy(config.rewritten(lambda text: text.replace(*prefixes)), Path(name))
        _install_files(InstallPlan(_key_files(file)), Path(name), FileOwnership())
        try:
            load_config([f"-cfg={name}/{SETTINGS}"], {})
        except ConfigProblems as error:
            problems_text = str(error).replace(name, str(etc_dir))
            raise DnslbError(f"{problems_text}\nNothing was changed.") from error


# ------------------------------------------------------------------------------------- members


def _offered_config(file: HostFile, etc_dir: Path, bind_address: Address | None) -> ConfigFiles:
    """Return the configuration in a member's host file, adjusted to this host."""
    names = sorted(filter(is_config_file, file.files), key=lambda name: name != SETTINGS)
    # The host file of an earlier release has a combined configuration.
    config = ConfigFiles({name: file.files[name].decode() for name in names}).split()
    if bind_address is not None:
        changes = {"raft-listen": str(bind_address)}
        if "healthd-listen" in config.settings:
            changes["healthd-listen"] = str(Address(bind_address.host, REPORT_PORT))
        config = config.edited(changes)
    if etc_dir == Path(ETC):
        return config

    def relocate(text: str) -> str:
        text = text.replace(f"{ETC}/", _escaped_prefix(etc_dir))
        return text.replace(f'"{STATE_DIR}"', toml_value(str(etc_dir / "state")))

    return config.rewritten(relocate)


def _key_files(file: HostFile) -> dict[str, bytes]:
    return {name: content for name, content in file.files.items() if is_key_file(name)}


def _join_member(file: HostFile, offered: ConfigFiles, target: InstallTarget) -> None:
    etc = target.etc
    service = target.service
    installed = _read_installed_config(file, offered, etc)
    settings = installed.settings if installed else {}
    # A member that was set up by hand may have its Raft directory elsewhere.
    state_dirs = {target.state, Path(str(settings.get("raft-dir", target.state)))}
    siblings = {sibling.id: sibling for root in state_dirs for sibling in find_siblings(root)}
    has_state = file.id in siblings
    is_set_up = _is_set_up(file, etc, settings, siblings.get(file.id))
    has_moved = is_set_up and has_state and certificate_renewal.has_member_moved(file, settings)
    config = installed if installed and is_set_up else offered
    if is_set_up and (has_moved or not has_state):
        config = certificate_renewal.with_updated_addresses(config, offered, has_state=has_state)
    is_renewal = is_set_up or (
        not settings and certificate_renewal.trusts_cluster_ca(etc / CA_FILES["member"], file)
    )
    plan = InstallPlan({**_key_files(file), **config.encoded()})
    if is_renewal:
        plan = certificate_renewal.plan_member_renewal(file, etc, config, offered)
    # Check the address first. If the host file was copied to the wrong machine, the next check
    # would wrongly advise moving another member's directory away.
    _check_addresses(file, config.settings, state_dirs)
    _check_no_other_member(file, siblings)
    if not is_set_up:
        _validate_config(file, offered, etc)
    if not is_set_up and settings.get("election") == "singleton":
        state_dir = Path(str(settings.get("state-dir", target.state)))
        raft_dir = Path(str(config.settings.get("raft-dir", target.state)))
        is_first_member = "raft-first-members" in config.settings
        hand_over(etc / SETTINGS, state_dir, raft_dir, service, is_first_member=is_first_member)
    if "raft-ca" in settings and (name := settings.get("instance-identifier", file.id)) != file.id:
        print(f"Warning: this host was set up as member {name}; it now becomes member {file.id}.")
    # Without the main file, the others were not read, and may be newer than the host file's.
    if not is_set_up:
        _back_up_replaced_files(InstallPlan(config.encoded()) if is_renewal else plan, etc)
        for directory in included_directories(config):
            _ensure_directory(etc / directory, 0o755)
    paths = _install_files(plan, etc, service.read_file_ownership() if service else FileOwnership())
    _print_installed_files(paths, plan, etc)
    _print_extra_files(config, etc)
    _print_unmet_requirements(etc / SETTINGS)
    _start_member(file.id, target, paths)
    if has_moved:
        command = f"dnslbctl raft add-voter {file.id} {file.address}"
        print(f"Then give the cluster this member's new address: {command}")


def _start_member(member_id: str, target: InstallTarget, changed_paths: list[Path]) -> None:
    """Start or restart the service, or print how to start the daemon if there is no service."""
    service = target.service
    path = target.etc / SETTINGS
    if service is None:
        is_running = is_in_use(target.state / member_id)
        if is_running and {path, target.etc / HOST_SETTINGS}.intersection(changed_paths):
            print(f"{member_id} is already running. Restart it to load {path}.")
        elif is_running:
            print(f"{member_id} is already running. It picks up new certificates within a minute.")
        else:
            print(f"Next, start it: dnslb run --config {path}")
        return
    if changed_paths or not service.is_running:
        service.enable_and_restart()
        print(f"Started {service.unit}, and enabled it at boot.")
    _print_cluster_state(member_id)


def _read_installed_config(
    file: HostFile, offered: ConfigFiles, etc_dir: Path
) -> ConfigFiles | None:
    """Return the configuration that is installed on this host; None if it is missing or invalid.

    If the host already belongs to this cluster, an invalid one raises `DnslbError` instead, so that
    it is not overwritten. If only `HOST_SETTINGS` is missing, it is taken from ``offered``.
    """
    if read_installed_file(etc_dir / SETTINGS) is None:
        return None
    is_in_cluster = certificate_renewal.trusts_cluster_ca(etc_dir / CA_FILES["member"], file)
    try:
        config = ConfigFiles.read(etc_dir / SETTINGS)
    except ConfigProblems as error:
        if is_in_cluster:
            raise DnslbError(
                f"{error}\nCorrect this, or move {etc_dir / SETTINGS} away to install the "
                "configuration in the host file. Nothing was changed."
            ) from error
        return None
    if is_in_cluster and config.includes_host_settings and HOST_SETTINGS not in config.texts:
        return ConfigFiles({**config.texts, HOST_SETTINGS: offered.texts[HOST_SETTINGS]})
    return config


def _back_up_replaced_files(plan: InstallPlan, etc_dir: Path) -> None:
    """Keep a copy of each file that a first join is about to replace."""
    for name, content in plan.new_files.items():
        path = etc_dir / name
        is_replaced = read_installed_file(path) not in (None, content)
        if is_replaced and not (name == SETTINGS and has_only_comments(path)):
            back_up(path)


def _install_files(plan: InstallPlan, etc_dir: Path, ownership: FileOwnership) -> list[Path]:
    """Install the files of an update, and return those that changed. Raises `LocalError`."""
    new_files = []
    for name, content in plan.new_files.items():
        path = etc_dir / name
        if not is_key_file(name):
            _ensure_directory(etc_dir, 0o755)
            new_files.append(NewFile(path, content, SETTINGS_MODE, gid=ownership.gid))
        else:
            owner_uid = ownership.owner_uid(path)
            _ensure_directory(path.parent, 0o700 if owner_uid < 0 else 0o711)
            new_files.append(NewFile(path, content, SECRET_MODE, owner=owner_uid))
    return replace_files(new_files)


def _escaped_prefix(directory: Path) -> str:
    """Return how a path below ``directory`` begins inside a quoted TOML string."""
    return toml_value(f"{directory}/")[1:-1]


def _ensure_directory(directory: Path, mode: int) -> None:
    """Create a directory if needed, and ensure that it has at least the permissions in ``mode``."""
    try:
        directory.mkdir(mode=mode, parents=True, exist_ok=True)
        if (old_mode := directory.stat().st_mode & 0o777) | mode != old_mode:
            directory.chmod(old_mode | mode)
    except OSError as error:
        raise LocalError(f"cannot create {directory}: {error.strerror}") from error


# ---------------------------------------------------------------------------------------- agents


def _join_agent(file: HostFile, target: InstallTarget) -> None:
    if certificate_renewal.is_agent_set_up(file, target.etc):
        plan = certificate_renewal.plan_agent_renewal(file, target.etc)
    else:
        if file.address:
            address = join_address(file.address, 0)
            systemd_and_address_checks.check_bindable(address, file.id, allow_in_use=False)
        plan = InstallPlan(file.files)
        _back_up_replaced_files(plan, target.etc)
    changed_paths = _install_files(plan, target.etc, FileOwnership())
    _print_installed_files(changed_paths, plan, target.etc)
    service = target.service
    if service is None:
        flags = " ".join(f"--{opt} {target.etc}/agent/{name}" for opt, name in AGENT_FILES.items())
        args = re.sub(r"(?<!\S)-(?=[a-z]{2})", "--", certificate_renewal.agent_flags(target.etc))
        print(f"Next, start it: dnslb agent {flags} {args}")
    elif changed_paths or not service.is_running:
        service.enable_and_restart()
        print(f"Started {service.unit}, and enabled it at boot.")


# ------------------------------------------------------------------------------------- sentences


def _print_installed_files(changed_paths: list[Path], plan: InstallPlan, etc_dir: Path) -> None:
    if changed_paths:
        paths_text = ", ".join(str(path.relative_to(etc_dir)) for path in changed_paths)
        print(f"Installed in {etc_dir}: {paths_text}.")
    else:
        print(f"All files in {etc_dir} are already up to date.")
    if plan.kept_files:
        print(
            "These existing files differ from the versions in the host file, and were not "
            f"replaced: {', '.join(plan.kept_files)}."
        )
        print("To install the host file's version, move the existing file away and run join again.")


def _print_extra_files(config: ConfigFiles, etc_dir: Path) -> None:
    """Warn of files that were already on this host, and that an ``include`` pattern matches."""
    try:
        installed = ConfigFiles.read(etc_dir / SETTINGS)
    except ConfigProblems:
        return  # `_print_unmet_requirements` prints the errors.
    if extra_names := sorted(installed.texts.keys() - config.texts.keys()):
        print(
            "Warning: this member also includes files that are not in the host file: "
            f"{join_limited(extra_names)}. Remove them, or copy them to all members."
        )


def _print_unmet_requirements(settings: Path) -> None:
    """Warn about each program or file that the configuration needs and this host lacks."""
    try:
        config = load_config([f"-cfg={settings}"], os.environ)
    except ConfigProblems as error:
        # An existing configuration may rely on settings from the service's environment.
        print(f"Warning: cannot check which files this host needs: {error}")
        return
    for requirement in host_requirements(config, settings.parent):
        if reason := requirement.unmet_reason():
            print(f"Warning: this member cannot {requirement.purpose}: {reason}.")


def _print_cluster_state(member_id: str) -> None:
    """Print the cluster's leader as the running member reports it, or what the member is waiting
    for.
    """
    socket_path = default_control_socket(member_id, os.environ)
    status = trio.run(_wait_for_status, socket_path)
    leader = status["leader"]
    if leader is not None:
        note = "" if leader["id"] == member_id else f"has joined the cluster, and {leader['id']} "
        print(f"{member_id} {note}is the leader.")
    for alert in status["attention"]:
        if alert["kind"] in (Kind.RAFT_WAITING, Kind.MEMBER_UNREADY):
            print(f"{alert['sentence']}.")
            print(f"Next: {alert['next']}")


async def _wait_for_status(socket_path: Path) -> Status:
    """Return the daemon's status, waiting briefly for it to report a leader or why there is none.

    Raises `LocalError` if the daemon does not respond.
    """
    status: Status = (await call_control_api(socket_path, "/status")).body
    with trio.move_on_after(LEADER_WAIT_TIMEOUT_S):
        while not status["leader"]:
            if any(alert["kind"] == Kind.RAFT_WAITING for alert in status["attention"]):
                break
            await trio.sleep(POLL_INTERVAL_S)
            status = (await call_control_api(socket_path, "/status")).body
    return status
