"""Hands the zones and overrides of a single instance over to the cluster that replaces it.

Otherwise its ownership markers would fence out the cluster like any unknown writer (`safety.md`
5.3).
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

import trio

from dnslb.api.text import join_limited
from dnslb.cli.cluster.install_files import NewFile, replace_files
from dnslb.cli.cluster.systemd_and_address_checks import SystemdService
from dnslb.cli.framework.provider_access import call_provider, load_command_config
from dnslb.cli.zones.markers import ZoneMarkers, apply_to_zones, collect_markers, remove_marker
from dnslb.config.config import Config
from dnslb.daemon.coordinators.carried_overrides import POINTER_FILE_NAME
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.election.singleton import STATE_FILE_NAME, StateFileStore
from dnslb.election.state_directory import is_in_use
from dnslb.errors import DnslbError, LocalError
from dnslb.net.clock import Clock
from dnslb.net.system.path_checks import exists

TIMEOUT_S = 60.0
_POINTER_MODE = 0o644
"""The file has only a path, and the service's user must be able to read it."""


def hand_over(
    settings: Path, state_dir: Path, raft_dir: Path, service: SystemdService | None
) -> None:
    """Stop the single instance, pass on its overrides, and remove its ownership markers.

    ``settings`` is its configuration file. If a marker cannot be removed, the instance is restarted
    and `DnslbError` is raised.
    """
    if not exists(state_dir / STATE_FILE_NAME):
        return
    was_running = is_in_use(state_dir)
    if was_running:
        if service is None or not service.is_running:
            raise DnslbError(
                "a single dnslb instance is still running on this host, and the cluster has "
                "to replace it. Stop it, then repeat this command. Nothing was changed."
            )
        service.stop()
    try:
        subjects = _pass_on_overrides(state_dir / STATE_FILE_NAME, raft_dir)
        released_zones = _remove_markers(settings)
    except BaseException:
        if was_running and service is not None:
            service.enable_and_restart()
        raise
    note = f", and the cluster can now claim {', '.join(released_zones)}" if released_zones else ""
    print(
        f"The single instance on this host is stopped{note}. There is no failover until the "
        "cluster has a leader."
    )
    if subjects:
        print(
            f"Its overrides move to the cluster once that has a leader: {join_limited(subjects)}."
        )


def _pass_on_overrides(state_path: Path, raft_dir: Path) -> list[str]:
    """Make the member carry the overrides over, and describe them. Raises `DnslbError`."""
    operator = trio.run(StateFileStore(state_path, Clock()).read).operator
    subjects = [f"{o.kind} {o.target.removesuffix('.')}" for o in operator.overrides.values()]
    subjects += [f"pause {scope}".strip() for scope in operator.pauses]
    if subjects:
        try:
            raft_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise LocalError(f"cannot create {raft_dir}: {error.strerror}") from error
        content = f"{state_path.absolute()}\n".encode()
        replace_files([NewFile(raft_dir / POINTER_FILE_NAME, content, _POINTER_MODE)])
    return list(dict.fromkeys(subjects))


def _remove_markers(settings: Path) -> list[str]:
    """Remove the single instance's ownership markers, and return their zones.

    Raises `DnslbError`.
    """
    config = load_command_config((f"-cfg={settings}",))
    owner_id = config.owner_id or config.instance_id
    markers = ZoneMarkers()
    for cfg in config.provider_configs:
        call_provider(cfg, partial(_collect_markers, cfg, markers), limit_s=TIMEOUT_S)
    own_markers = markers.filter_by_owner(owner_id.__eq__)
    markers_by_zone = {zone: token for zone, token in own_markers.items() if not token.term}
    removed_count = apply_to_zones(config, markers_by_zone, remove_marker) if markers_by_zone else 0
    if markers.errors or removed_count < len(markers_by_zone):
        reason = "; ".join(markers.errors) or "some ownership markers could not be removed"
        raise DnslbError(
            f"cannot hand the single instance's zones over to the cluster: {reason}. The single "
            "instance remains in charge, and the host file was not installed."
        )
    return sorted(markers_by_zone)


async def _collect_markers(
    config: Config, markers: ZoneMarkers, bundle: ProviderBundle, clock: Clock
) -> None:
    if bundle.fence is not None:
        lb_names = [lb.name for lb in config.lbs_and_templates]
        await collect_markers(config, lb_names, markers, bundle, clock)
