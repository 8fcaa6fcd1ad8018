"""``dnslb raft recover``: creates a new cluster from the last surviving member of an old one.

Nothing changes until the operator has confirmed by name that each other member is lost. The state
directory stays locked throughout, so the recovery uses exactly the state that was shown, is atomic,
and cannot run twice (`leadership.md` 5.4).

`election/raft/storage/recovery.py` builds the new cluster. If the provider has no fencing, nothing
stops the old one, so the operator must make sure that the other members are stopped.
"""

import secrets
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from functools import partial

from dnslb.api.quorum import majority
from dnslb.cli.framework.arguments import parse_arguments
from dnslb.cli.framework.help_lookup import render_help
from dnslb.cli.framework.help_pages import RAFT_RECOVER_PAGE
from dnslb.cli.framework.options import DEAD_FLAG, FROM_SNAPSHOT_FLAG
from dnslb.cli.framework.provider_access import call_provider, load_command_config, prompt_operator
from dnslb.cli.raft.restore import describe_agent_quorum, restore_snapshot
from dnslb.config.config import Config
from dnslb.daemon import factory
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.election.raft.consensus.log import (
    RaftConfiguration,
    RaftInvariantError,
    RaftLog,
    RaftServer,
)
from dnslb.election.raft.storage.recovery import LostCluster, inspect_lost_cluster, recovery_batch
from dnslb.election.raft.storage.sqlite_store import SqliteStore, missing_store_reason
from dnslb.election.state_directory import StateDirectory
from dnslb.errors import DnslbError, LocalError, StoreError
from dnslb.model.election.lease import next_epoch
from dnslb.net.clock import Clock, wall_s

USAGE = RAFT_RECOVER_PAGE.usage
READ_TIMEOUT_S = 15.0
"""How long a recovery waits for a provider to return the zones' ownership markers."""


def run(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> int:
    """Run ``dnslb raft recover``, and return 0. Raises `DnslbError` if the recovery fails.

    With --dry-run, the result shows whether a real recovery would succeed.
    """
    if not argv:
        print(render_help(RAFT_RECOVER_PAGE))
        return 0
    if argv[0] != "recover":
        raise DnslbError(
            f"'dnslb raft' has no subcommand {argv[0][:80]!r}. To inspect or manage a running "
            "cluster, use 'dnslbctl raft'. To rebuild a cluster that has lost its quorum, "
            f"use: {USAGE}"
        )
    arguments = parse_arguments(argv[1:], (DEAD_FLAG, FROM_SNAPSHOT_FLAG), USAGE)
    if arguments.args:
        raise DnslbError(f"unexpected argument {arguments.args[0][:80]!r}\nusage: {USAGE}")
    failed_ids = arguments[DEAD_FLAG]
    config = load_command_config(arguments.daemon_flags, environ)
    if config.raft is None:
        raise DnslbError(f"raft recover requires --election raft, not {config.election}")
    if (snapshot_path := arguments[FROM_SNAPSHOT_FLAG]) is not None:
        return restore_snapshot(config, snapshot_path, lambda: _read_highest_marker_epoch(config))
    directory = config.raft.directory
    if (problem := missing_store_reason(directory)) is not None:
        raise DnslbError(f"{problem} Check --raft-dir and --instance-id. Nothing was changed.")
    with _lock_state_directory(config), closing(SqliteStore(directory)) as store:
        try:
            return _recover_cluster(config, store, failed_ids)
        except RaftInvariantError as error:
            raise StoreError(f"The Raft store {store.path} is inconsistent: {error}.") from error


def _lock_state_directory(config: Config) -> StateDirectory:
    """Lock the state directory. Raises `LocalError` if the daemon is still running."""
    try:
        return StateDirectory(config.state_dir)
    except LocalError as e:
        raise LocalError(f"{e} Only a stopped member can be recovered. Nothing was changed.") from e


def _recover_cluster(config: Config, store: SqliteStore, failed_ids: Sequence[str]) -> int:
    assert config.raft is not None
    log = RaftLog(store)
    cluster = inspect_lost_cluster(log, config.instance_id)
    member = RaftServer(config.instance_id, str(config.raft.address), "voter", log.incarnation)
    _validate_failed_ids(cluster, failed_ids)
    _print_lines(_describe_stored_state(config, cluster))
    _print_lines(_describe_recovery(config, cluster, member))
    marker_epoch = _read_highest_marker_epoch(config)
    if config.dry_run:
        print("Nothing was changed (--dry-run).")
        return 0
    _confirm_members_lost(cluster, failed_ids)
    # The new epoch must exceed every epoch that the old cluster may have written to DNS.
    cluster_id = secrets.token_hex(8)
    epoch = next_epoch(wall_s(), cluster.epoch, marker_epoch)
    incarnation = secrets.token_hex(8)
    edit = recovery_batch(log, member, cluster_id=cluster_id, incarnation=incarnation, epoch=epoch)
    store.commit(edit)
    store.close()
    _print_lines(_describe_next_steps(config, cluster, _verify_recovered_store(config, cluster_id)))
    return 0


def _read_highest_marker_epoch(config: Config) -> int:
    """Return the highest epoch in the ownership markers with our owner id, or 0 if there is none.

    Unreadable markers are reported and skipped, since they must not block a recovery.
    """
    owner_id = config.owner_id or config.instance_id
    epochs = [0]

    async def read_markers(provider_config: Config, bundle: ProviderBundle, clock: Clock) -> None:
        fence = bundle.fence
        provider = bundle.provider
        seen_zones: set[str] = set()
        if fence is None:
            return
        for lb in provider_config.lbs_and_templates:
            zone = await provider.find_zone(lb.name)
            if zone is None or zone in seen_zones:
                continue
            seen_zones.add(zone)
            marker = await fence.read(zone)
            if marker is not None and marker.owner_id == owner_id:
                epochs.append(marker.epoch)

    for provider_cfg in config.provider_configs:
        try:
            call_provider(provider_cfg, partial(read_markers, provider_cfg), limit_s=READ_TIMEOUT_S)
        except DnslbError as error:
            print(f"Some ownership markers cannot be read: {str(error).rstrip('.')}.")
            print(
                "If an unread marker has an epoch equal to or higher than the new cluster's, "
                "updates of its zone will fail."
            )
            print("In that case, restart dnslb with --raft-new-epoch.")
    return max(epochs)


def _verify_recovered_store(config: Config, cluster_id: str) -> RaftConfiguration:
    """Reopen the store, verify that it contains the new cluster, and return the membership."""
    with closing(SqliteStore(config.state_dir)) as store:
        membership = RaftLog(store).configuration
    if membership.cluster_id != cluster_id or membership.voters != {config.instance_id}:
        raise StoreError(
            f"{store.path} does not contain the recovered state; do not start this member."
        )
    return membership


# --------------------------------------------------------------------------- lost members


def _validate_failed_ids(cluster: LostCluster, failed_ids: Collection[str]) -> None:
    """Raise `DnslbError` if ``--dead`` names this member or an unknown one."""
    other_member_ids = [member.id for member in cluster.other_members]
    for lost_id in failed_ids:
        if lost_id == cluster.me.id:
            raise DnslbError(
                f"--dead {lost_id}: this is the member being recovered; list only the lost members"
            )
        if lost_id not in other_member_ids:
            raise DnslbError(
                f"--dead {lost_id[:80]!r}: no such member. The members other than {cluster.me.id} "
                f"are {', '.join(other_member_ids)}; nothing was changed"
            )


def _confirm_members_lost(cluster: LostCluster, failed_ids: Collection[str]) -> None:
    """Ask the operator to confirm the loss of each other member that is not in ``failed_ids``.

    Raises `DnslbError` if one is not confirmed.
    """
    pending_members = [member for member in cluster.other_members if member.id not in failed_ids]
    dead_flags = " ".join(f"--dead {member.id}" for member in pending_members)
    for member in pending_members:
        question = f"If {member.id} at {member.address} is permanently lost, type its id"
        reply = prompt_operator(question, dead_flags)
        if reply != member.id:
            raise DnslbError(
                f"not confirmed: you typed {reply!r} instead of {member.id}; nothing was changed"
            )


# ----------------------------------------------------------------------------- sentences


def _print_lines(lines: Iterable[str]) -> None:
    print("\n".join(lines))


def _describe_stored_state(config: Config, cluster: LostCluster) -> list[str]:
    lines = [
        f"Raft state of {cluster.me.id} in {config.state_dir}:",
        f"  cluster     {cluster.cluster_id}, epoch {cluster.epoch}, term {cluster.term}",
    ]
    log_line = f"  log         last index {cluster.last_index}, term {cluster.last_term}"
    if cluster.last_index == cluster.commit_index:
        lines.append(f"{log_line}; all committed")
    else:
        index_range = _format_index_range(cluster.commit_index + 1, cluster.last_index)
        lines.append(f"{log_line}; committed up to {cluster.commit_index}")
        lines.append(f"              {index_range} in the log, but not known to be committed")
    for member in (cluster.me, *cluster.other_members):
        self_note = " (this member)" if member is cluster.me else ""
        lines.append(f"  member      {member.id} at {member.address}, {member.suffrage}{self_note}")
    return lines


def _format_index_range(first_idx: int, last_idx: int) -> str:
    return f"{first_idx} is" if first_idx == last_idx else f"{first_idx} to {last_idx} are"


def _describe_recovery(config: Config, cluster: LostCluster, me: RaftServer) -> Iterator[str]:
    member_text = f"{me.id} at {me.address}"
    yield f"Recovery creates a new cluster with {member_text} as its only member. It has a new id"
    yield "and a higher epoch. It keeps every entry in this log, committed or not. Entries that"
    yield f"never reached {me.id} are lost. If you can still start a majority, do that instead."
    if me.address != cluster.me.address:
        old_address = cluster.me.address
        yield f"The address of {me.id} changes from {old_address} to {me.address} (--raft-address)."
    if cluster.me.suffrage == "nonvoter":
        yield f"{me.id} was a non-voter, so another member may have a more recent log."
    if not config.provider_configs:
        yield "No --provider is configured, so DNS is not updated."
    yield from map(_describe_provider_fencing, config.provider_configs)


def _describe_provider_fencing(config: Config) -> str:
    if _provider_has_fencing(config):
        return (
            "Old members can still write to a zone until the new cluster claims the zone's "
            f"ownership marker. After that, the provider ({config.provider_text}) rejects their "
            "writes."
        )
    return (
        f"Provider {config.provider_text} has no fencing, so an old member could write to DNS "
        "alongside the new cluster: shut the other members down first, and keep them from "
        "restarting."
    )


def _provider_has_fencing(config: Config) -> bool:
    try:
        bundle = factory.make_provider_bundle(config, Clock(), may_share_state=True)
    except DnslbError:
        # A provider that cannot be set up now must not prevent a recovery.
        return False
    return bundle.provider.capabilities.fenced


def _describe_next_steps(config: Config, cluster: LostCluster, cfg: RaftConfiguration) -> list[str]:
    [me] = cfg.members
    raft_dir = config.state_dir.parent
    lines = [f"{me.id} is the only member of the new cluster {cfg.cluster_id}, epoch {cfg.epoch}."]
    lines.append(
        "Start it as before, with the same --owner-id; it will become the leader. To bring back"
    )
    lines.append("another member, move its old Raft directory away (it belongs to the old")
    lines.append(f"cluster {cluster.cluster_id}), start it without --raft-bootstrap, and add it:")
    for peer in cluster.other_members:
        path, backup_dir = (shlex.quote(f"{raft_dir / peer.id}{suffix}") for suffix in ("", ".old"))
        lines.append(f"  mv {path} {backup_dir}      # on {peer.id}")
        lines.append(f"  dnslbctl raft add-voter {peer.id} {peer.address}      # on {me.id}")
    if cluster.other_members:
        lines.append(f"Adjust these paths on a member whose raft-dir is not {raft_dir}.")
    remaining_agents = set(config.agents) - {peer.id for peer in cluster.other_members}
    if config.agents and len(remaining_agents) < majority(len(config.agents)):
        lines.append(describe_agent_quorum(config.agents))
    return lines
