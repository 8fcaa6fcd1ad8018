"""Founds a new cluster from what is left of one that lost its quorum for good. Pure.

`dnslb raft recover` asks a person first. All that is written is one `WriteBatch`, so after an
interruption the directory holds the old member or the new one.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from msgspec import structs

from dnslb.election.raft.log import (
    NO_OP,
    Configuration,
    ConfigurationChange,
    Entry,
    HardState,
    Journal,
    Member,
    Snapshot,
    WriteBatch,
    bootstrap_entry,
    configuration_change,
    configuration_command,
)
from dnslb.election.raft.state_machine import DELTA_SINCE, DecisionMachine
from dnslb.election.state_codec import Saved
from dnslb.errors import CommandRefused


@dataclass(frozen=True, slots=True)
class LostCluster:
    """What the directory of ``us`` knows. ``others``: members by the newest configuration here, or
    by one that may still be in force elsewhere. Entries up to ``commit`` are known to be committed;
    later ones, up to ``last``, may be."""

    cluster_id: str
    epoch: int
    us: Member
    others: tuple[Member, ...]
    term: int
    commit: int
    last: int
    last_term: int


def examine(journal: Journal, member_id: str) -> LostCluster:
    """Raises `CommandRefused` if there is nothing to recover."""
    newest, hard_state = journal.configuration, journal.hard_state
    if not newest.cluster_id:
        raise CommandRefused(
            f"{member_id} belongs to no cluster yet, so there is nothing to recover: add_voter "
            "adds it to one, -raft-bootstrap founds one."
        )
    known: dict[str, Member] = {}
    for configuration in _configurations(journal):
        known |= {one.id: one for one in configuration.members}
    us = known.pop(member_id, None)
    if us is None:
        raise CommandRefused(
            f"{member_id} is not a member of the cluster in its own log ({', '.join(known)} are): "
            "look at -instance-id and -raft-dir, or recover a member that was not removed."
        )
    if newest.voters == {member_id}:
        raise CommandRefused(
            f"{member_id} is the only voter of cluster {newest.cluster_id}, so it needs nobody "
            "else to elect it: start it. There is nothing to recover."
        )
    others = tuple(known[one] for one in sorted(known))
    return LostCluster(
        newest.cluster_id,
        newest.epoch,
        us,
        others,
        hard_state.term,
        hard_state.commit,
        journal.last,
        journal.last_term,
    )


def _configurations(journal: Journal) -> list[Configuration]:
    """The newest that is known to be committed, then all after it."""
    commit = journal.hard_state.commit
    later = (configuration_change(one.command) for one in journal.entries if one.position > commit)
    _, committed = journal.configuration_at(commit)
    return [committed, *(change.new for change in later if change is not None)]


def found_new_cluster(
    journal: Journal, us: Member, *, cluster_id: str, incarnation: str, epoch: int
) -> WriteBatch:
    """Makes ``us`` the only voter of a new cluster. ``incarnation`` and ``cluster_id``: new,
    random, hexadecimal.

    The old cluster and the new one can never be mistaken for each other (`safety.md` 5.4): another
    cluster id makes their members refuse each other, a higher epoch makes the new writes win where
    the provider compares, and another incarnation frees this member from the old promises and
    votes. The whole log is kept, since any of it may have been committed: a pause that is forgotten
    is worse than one too many."""
    member = replace(us, suffrage="voter", incarnation=incarnation)
    configuration = Configuration(cluster_id, epoch, (member,))
    # Nobody led this term, so no other log can hold the same entry.
    term = journal.hard_state.term + 1
    change = configuration_command(ConfigurationChange(Configuration(), configuration))
    founding = Entry(change, journal.last + 1, term)
    hard_state = structs.replace(
        journal.hard_state, term=term, voted=us.id, commit=founding.position, cluster_id=cluster_id
    )
    snapshot = journal.snapshot
    if snapshot is not None:
        snapshot = replace(snapshot, configuration=configuration)
    return WriteBatch(
        first=journal.first,
        rewrite_from=journal.first,
        entries=(*map(_without_change, journal.entries), founding),
        hard_state=hard_state,
        snapshot=snapshot,
        incarnation=incarnation,
    )


def restore(saved: Saved, us: Member, *, cluster_id: str, epoch: int) -> WriteBatch:
    """For an empty directory: makes ``us`` the only voter of a new cluster that begins with a saved
    state. Its incarnation and ``cluster_id``: new, random, hexadecimal."""
    checkpoint = saved.state.checkpoint
    zones = {owned.zone for owned in checkpoint.owned.values()} | checkpoint.places.keys()
    machine = DecisionMachine()
    machine.state, machine.marked = saved.state, frozenset(zones)
    machine.language, machine.composed_wall = DELTA_SINCE, saved.guard_wall
    configuration = Configuration(cluster_id, epoch, (us,))
    founding = bootstrap_entry(configuration)
    index = founding.position
    return WriteBatch(
        first=index,
        rewrite_from=1,
        entries=(founding,),
        hard_state=HardState(commit=index, cluster_id=cluster_id),
        snapshot=Snapshot(index, founding.term, configuration, index, machine.save()()),
        incarnation=us.incarnation,
    )


def _without_change(entry: Entry) -> Entry:
    """Drops changes of the old cluster's members, but keeps the indexes of all other entries."""
    if configuration_change(entry.command) is None:
        return entry
    return Entry(NO_OP, entry.position, entry.term)
