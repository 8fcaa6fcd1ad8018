"""Hands the zones and overrides of a single instance over to the cluster that replaces it.

Otherwise its ownership markers would fence out the cluster like any unknown writer (`leadership.md`
5.3). If it has overrides, the markers do so until the leader has stored those; see
`dnslb.daemon.coordinators.carried_overrides`.
"""

import secrets
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import msgspec
import trio

from dnslb.api.text import join_limited
from dnslb.cli.cluster.install_files import NewFile, replace_files
from dnslb.cli.cluster.systemd_and_address_checks import SystemdService
from dnslb.cli.framework.provider_access import call_provider, load_command_config
from dnslb.cli.zones.markers import ZoneMarkers, apply_to_zones, collect_markers, remove_marker
from dnslb.config.config import Config
from dnslb.daemon.coordinators.carried_overrides import (
    HANDOVER_FILE_NAME,
    Handover,
    describe_overrides,
)
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.election.singleton import StateFileStore
from dnslb.election.state_directory import STATE_FILE_NAME, is_in_use
from dnslb.errors import DnslbError, LocalError
from dnslb.model.election.lease import FencingToken
from dnslb.model.names import most_specific_zone, plain_name
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.net.clock import Clock
from dnslb.net.system.path_checks import exists

TIMEOUT_S = 60.0
_HANDOVER_MODE = 0o644
"""The file has no secret, and the service's user must be able to read it."""


def hand_over(
    settings: Path,
    state_dir: Path,
    raft_dir: Path,
    service: SystemdService | None,
    *,
    is_first_member: bool,
) -> None:
    """Stop the single instance, and pass on its zones, overrides, earlier TTLs and journal.

    ``settings`` is its configuration file. ``is_first_member`` means that the cluster cannot
    bootstrap without this host. On failure, the instance is restarted and `DnslbError` is raised.
    """
    if not exists(state_dir / STATE_FILE_NAME):
        if state_dir.is_absolute():
            return  # The instance has never run.
        raise DnslbError(
            f'{settings} has the relative state-dir "{state_dir}", and {state_dir.absolute()} has '
            "no state, so the single instance's zones and overrides cannot be handed over. Repeat "
            "this command in the instance's working directory, or make state-dir an absolute path. "
            "Nothing was changed."
        )
    was_running = is_in_use(state_dir)
    if was_running:
        if service is None or not service.is_running:
            raise DnslbError(
                "a single dnslb instance is still running on this host, and the cluster has "
                "to replace it. Stop it, then repeat this command. Nothing was changed."
            )
        service.stop()
    try:
        state_path = state_dir / STATE_FILE_NAME
        subjects = describe_overrides(trio.run(StateFileStore(state_path, Clock()).read).operator)
        config = load_command_config((f"-cfg={settings}",))
        markers_by_zone = _read_markers(config)
        released_zones = [] if subjects else sorted(markers_by_zone)
        _write_handover(state_path, markers_by_zone if subjects else {}, raft_dir)
        if not subjects:
            _remove_markers(config, markers_by_zone)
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
            "Its zones and overrides move to the cluster once this member reaches a leader: "
            f"{join_limited(subjects)}."
        )
    if subjects and not is_first_member:
        _warn_about_unmarked_names(config, markers_by_zone)


def _warn_about_unmarked_names(config: Config, markers_by_zone: Mapping[str, FencingToken]) -> None:
    """Print the names that a running cluster can update before it has the overrides."""
    names = (lb.name for lb in config.lbs_and_templates)
    if unmarked_names := [n for n in names if most_specific_zone(n, markers_by_zone) is None]:
        print(
            "Warning: no ownership marker keeps the cluster from updating "
            f"{join_limited(unmarked_names)} before then, so a drained address may be in DNS. "
            "Repeat these commands on a running member now, each drain with --wait."
        )


def _write_handover(
    state_path: Path, markers_by_zone: Mapping[str, FencingToken], raft_dir: Path
) -> None:
    """Make the member carry the instance's state and these markers over. Raises `DnslbError`."""
    try:
        raft_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise LocalError(f"cannot create {raft_dir}: {error.strerror}") from error
    markers = tuple((plain_name(zone), marker) for zone, marker in markers_by_zone.items())
    handover = Handover(secrets.token_hex(8), str(state_path.absolute()), ReplacedInstance(markers))
    content = msgspec.json.encode(handover)
    replace_files([NewFile(raft_dir / HANDOVER_FILE_NAME, content, _HANDOVER_MODE)])


def _read_markers(config: Config) -> dict[str, FencingToken]:
    """Return the single instance's ownership markers by zone. Raises `DnslbError`."""
    owner_id = config.owner_id or config.instance_id
    markers = ZoneMarkers()
    for cfg in config.provider_configs:
        call_provider(cfg, partial(_collect_markers, cfg, markers), limit_s=TIMEOUT_S)
    if markers.errors:
        raise _handover_error("; ".join(markers.errors))
    own_markers = markers.filter_by_owner(owner_id.__eq__)
    return {zone: token for zone, token in own_markers.items() if not token.term}


def _remove_markers(config: Config, markers_by_zone: Mapping[str, FencingToken]) -> None:
    removed_count = apply_to_zones(config, markers_by_zone, remove_marker) if markers_by_zone else 0
    if removed_count < len(markers_by_zone):
        raise _handover_error("some ownership markers could not be removed")


def _handover_error(reason: str) -> DnslbError:
    return DnslbError(
        f"cannot hand the single instance's zones over to the cluster: {reason}. The single "
        "instance remains in charge, and the host file was not installed."
    )


async def _collect_markers(
    config: Config, markers: ZoneMarkers, bundle: ProviderBundle, clock: Clock
) -> None:
    if bundle.fence is not None:
        lb_names = [lb.name for lb in config.lbs_and_templates]
        await collect_markers(config, lb_names, markers, bundle, clock)
