"""Decides what ``join`` installs on a host that is already set up.

The operator maintains the configuration and the secrets on the host, so the copies in a host file
may be years old. Only certificates are replaced, missing files restored, and the address updated
after ``dnslb cluster move``. Nothing here changes the host.
"""

import re
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

from dnslb.cli.certificates.ca import have_same_subject
from dnslb.cli.cluster.config_files import ConfigFiles, Settings
from dnslb.cli.cluster.host_file import (
    AGENT,
    AGENT_ENV,
    HOST_SETTINGS,
    SECRETS,
    SETTINGS,
    HostFile,
    is_key_file,
)
from dnslb.cli.cluster.install_files import read_installed_file
from dnslb.config.syntax.flag_types import Address, host_port
from dnslb.errors import DnslbError
from dnslb.net.system.path_checks import exists
from dnslb.net.tls import OwnCertificateRejected, TlsError, TlsFiles, read_own_certificate

CA_FILES = {"member": f"{SECRETS}/ca.crt", "agent": f"{AGENT}/ca.crt"}
_BOOTSTRAP_KEY = "raft-first-members"


class InstallPlan(NamedTuple):
    """The files that ``join`` installs or keeps, by path in the configuration directory."""

    new_files: Mapping[str, bytes]
    kept_files: tuple[str, ...] = ()
    """Installed files that differ from the host file's version, and are left unchanged."""


def trusts_cluster_ca(ca_file: Path, host_file: HostFile) -> bool:
    """Return whether ``ca_file``, which may be a bundle, contains the host file's CA."""
    cluster_ca = b"".join(host_file.files[CA_FILES[host_file.role]].split())
    return cluster_ca in b"".join((read_installed_file(ca_file) or b"").split())


def uses_managed_certificate(settings: Settings, key_prefix: str, etc_dir: Path) -> bool:
    """Return whether the ``PREFIX-crt`` and ``PREFIX-key`` settings point to the files that
    ``dnslb cluster join`` installs.
    """
    return all(
        Path(str(settings.get(f"{key_prefix}-{extension}"))).resolve()
        == (etc_dir / SECRETS / f"{key_prefix}.{extension}").resolve()
        for extension in ("crt", "key")
    )


def agent_flags(etc_dir: Path) -> str:
    """Return the flags in the installed ``agent.env``; empty if there are none."""
    text = (read_installed_file(etc_dir / AGENT_ENV) or b"").decode(errors="replace")
    flag_values: list[str] = re.findall(r"(?m)^\s*AGENT_FLAGS=(.*)", text.replace("\\\n", " "))
    return flag_values[-1].strip().strip("\"'") if flag_values else ""


def is_agent_set_up(host_file: HostFile, etc_dir: Path) -> bool:
    """Return whether the host has a certificate of this agent, and trusts this cluster."""
    if not trusts_cluster_ca(etc_dir / CA_FILES["agent"], host_file):
        return False
    installed_cert = read_installed_file(etc_dir / AGENT / "agent.crt") or b""
    return have_same_subject(installed_cert, host_file.files[f"{AGENT}/agent.crt"])


def plan_agent_renewal(file: HostFile, etc_dir: Path) -> InstallPlan:
    """Return the files to install in order to renew an agent's certificate."""
    return _plan_install(file, file.files, etc_dir, {f"{AGENT}/agent.crt", f"{AGENT}/agent.key"})


def plan_member_renewal(
    host_file: HostFile, etc_dir: Path, config: ConfigFiles, offered: ConfigFiles
) -> InstallPlan:
    """Return the files to install in order to renew a member that will have ``config``.

    ``offered`` is the configuration in the host file. Raises `DnslbError` if the new certificate
    does not match ``config``.
    """
    settings = config.settings
    _check_certificate(host_file, settings)
    renewed_files = {f"{SECRETS}/raft.crt", f"{SECRETS}/raft.key"}
    if uses_managed_certificate(settings, "healthd", etc_dir):
        ca_file = Path(str(settings.get("healthd-ca")))
        # Also renew the certificate of the listener for agents, unless the operator has switched it
        # to another CA.
        if not exists(ca_file) or trusts_cluster_ca(ca_file, host_file):
            renewed_files |= {f"{SECRETS}/healthd.crt", f"{SECRETS}/healthd.key"}
    # Do not restore a missing secret that the configuration no longer uses.
    used_files_by_name = {
        name: content
        for name, content in host_file.files.items()
        if is_key_file(name)
        and (name in renewed_files or any(name in text for text in config.texts.values()))
    }
    plan = _plan_install(host_file, used_files_by_name, etc_dir, renewed_files)
    changed_texts = {
        name: text.encode()
        for name, text in config.texts.items()
        if (content := read_installed_file(etc_dir / name)) is None
        or content.decode("utf-8-sig") != text
    }
    # The main file stands for all the shared ones.
    kept_names = {
        HOST_SETTINGS if config.file_of(key) == offered.file_of(key) == HOST_SETTINGS else SETTINGS
        for key in {*settings, *offered.settings}
        if settings.get(key) != offered.settings.get(key)
    }
    return InstallPlan({**plan.new_files, **changed_texts}, (*sorted(kept_names), *plan.kept_files))


def _plan_install(
    host_file: HostFile, files_by_name: Mapping[str, bytes], etc_dir: Path, renewed_files: set[str]
) -> InstallPlan:
    new_files = {}
    kept_files = []
    for name, content in files_by_name.items():
        installed_content = read_installed_file(etc_dir / name)
        if installed_content is None or name in renewed_files:
            new_files[name] = content
        elif installed_content != content and not (
            name.endswith("ca.crt") and trusts_cluster_ca(etc_dir / name, host_file)
        ):
            kept_files.append(name)
    return InstallPlan(new_files, tuple(kept_files))


def has_member_moved(host_file: HostFile, settings: Settings) -> bool:
    """Return whether ``dnslb cluster move`` has replaced the address in ``settings``."""
    return str(_address_setting(settings, "raft-address")) in host_file.former_addresses


def with_updated_addresses(
    config: ConfigFiles, offered: ConfigFiles, *, has_state: bool
) -> ConfigFiles:
    """Return ``config``, with its addresses replaced by those that the host file has ``offered``.

    ``has_state`` means that the member already belongs to a cluster, so its list of bootstrap
    members is not updated. Raises `DnslbError`.
    """
    old_settings = config.settings
    new_settings = offered.settings
    raft_keys = ("raft-address", "raft-listen")
    updates = {key: new_settings[key] for key in raft_keys if key in new_settings}
    if _BOOTSTRAP_KEY in new_settings and not has_state:
        updates[_BOOTSTRAP_KEY] = new_settings[_BOOTSTRAP_KEY]
    if "healthd-listen" in old_settings:
        healthd_address = _address_setting(old_settings, "healthd-listen")
        bind_key = "raft-listen" if "raft-listen" in updates else "raft-address"
        own_keys = [key for key in ("raft-address", bind_key) if key in old_settings]
        if healthd_address.host in {_address_setting(old_settings, key).host for key in own_keys}:
            new_host = _address_setting(updates, bind_key).host
            updates["healthd-listen"] = str(Address(new_host, healthd_address.port))
    changes = {key: value for key, value in updates.items() if old_settings.get(key) != value}
    is_bootstrap_obsolete = _BOOTSTRAP_KEY in old_settings and _BOOTSTRAP_KEY not in updates
    dropped_keys = [_BOOTSTRAP_KEY] if is_bootstrap_obsolete else []
    return config.edited(changes, dropped_keys)


def _check_certificate(file: HostFile, settings: Settings) -> None:
    """Test the new certificate against the configuration, as the daemon does at startup."""
    address = _address_setting(settings, "raft-address")
    with tempfile.TemporaryDirectory() as directory:
        paths_by_name = {name: Path(directory, name) for name in ("ca.crt", "raft.crt", "raft.key")}
        for name, path in paths_by_name.items():
            path.write_bytes(file.files[f"{SECRETS}/{name}"])
        try:
            own_cert = read_own_certificate(TlsFiles(*paths_by_name.values()), address.host)
        except OwnCertificateRejected as error:
            raise DnslbError(
                f"the new certificate is for {file.address}, but this host has "
                f"raft-address {address}. Check that this is the newest host file of "
                f"{file.id}. If you changed raft-address by hand, create a matching host file "
                f"with dnslb cluster move {file.id}={address}. Nothing was changed."
            ) from error
        except TlsError as error:
            error_text = str(error).replace(f"{directory}/", "")
            raise DnslbError(f"unusable host file: {error_text}. Nothing was changed.") from error
    if reason := own_cert.names.rejection_reason(str(settings.get("instance-identifier", file.id))):
        raise DnslbError(
            "the new certificate does not match instance-identifier on this host: "
            f"{reason}. Nothing was changed."
        )


def _address_setting(settings: Settings, key: str) -> Address:
    try:
        address: Address = host_port().read(str(settings.get(key, "")))
    except ValueError:
        raise DnslbError(
            f"{key} in this host's configuration must be HOST:PORT. Nothing was changed."
        ) from None
    return address
