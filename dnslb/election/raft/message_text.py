"""What a person reads about the members of a cluster, and should do. Pure.

Commands are complete, so that they can be copied. ``HOST:PORT`` in them stands for an address that
only the reader of a refusal knows.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from dnslb.model.status import Severity

PLACE = "HOST:PORT"
LISTED_MAX = 4
RAFT = "dnslbctl raft"
OTHER_CLUSTER = (
    "stop the one that is in the wrong cluster, move its directory away, and start it without "
    "-raft-bootstrap; dnslbctl status then shows how to add it to the other one"
)


class Advice(NamedTuple):
    """An attention row, but for its kind and subject."""

    severity: Severity
    sentence: str
    step: str


def add(member_id: str, address: str = PLACE) -> str:
    return f"{RAFT} add_voter {member_id} {address}"


def replace(old: str, new: str, address: str = PLACE) -> str:
    """Commands for a member whose directory is another one than before, or whose id is."""
    return f"{RAFT} remove_server {old}; then {add(new, address)}"


def certificate(member_id: str) -> str:
    return f"dnslb pki issue {member_id} -role member -host HOST makes a certificate for it"


def valid_certificates(member_id: str) -> str:
    """For a TLS handshake that failed."""
    return (
        f"see that {member_id} and this member have valid certificates of the same CA (raft-ca, "
        "raft-crt, raft-key), and that their clocks are right (docs/tls.md)"
    )


def with_tls(member_id: str) -> str:
    """For a process that ends a connection without TLS, and says nothing."""
    return f"if {member_id} uses TLS, this member needs raft-ca, raft-crt and raft-key, too"


def without_tls(member_id: str, address: str) -> str:
    """For a process that answers without TLS."""
    return (
        f"see what listens at {address}; if it is {member_id}, it needs raft-ca, raft-crt and "
        "raft-key, as this member has them"
    )


def about_tls(member_id: str, address: str) -> tuple[str, ...]:
    """All steps that say that one of the two ends lacks TLS, or the right certificates."""
    return valid_certificates(member_id), with_tls(member_id), without_tls(member_id, address)


def parted(refusal: str) -> tuple[str, str]:
    """What a member says when it refuses another one: why, and what to do. So no step that is part
    of a refusal has a colon and a blank in it."""
    why, _, step = refusal.removesuffix(".").rpartition(": ")
    return why or refusal, step if why else ""


def look_at(member_id: str) -> str:
    """For a member that cannot be reached."""
    return f"see whether {member_id} runs, and whether the network lets the members reach it"


def silent(
    member_id: str,
    address: str,
    why: str,
    leader: str,
    *,
    heard_by: Sequence[str],
    copy_runs: bool,
    known_step: str = "",
) -> Advice:
    """A member that the leader does not hear. ``heard_by``: others that do. ``known_step``: what to
    do about what was found at its address."""
    step = (
        f"start {member_id}, or repair the network between it and {leader}; only if it is gone for "
        f"good: {RAFT} remove_server {member_id}"
    )
    if known_step:
        # What takes a connection and ends it may also be a proxy, with nobody behind it.
        step = f"{known_step}; else {step}"
    if heard_by:
        step = (
            f"repair the network between {member_id} and {leader}: {member_id} runs, and is "
            f"connected to {_first(heard_by, ', ')}"
        )
    if copy_runs:
        step = (
            f"start {member_id} where its own directory is: the copy that runs is not {member_id}"
        )
    return Advice("warning", f"{member_id} at {address} does not answer the leader: {why}", step)


def no_leader(
    me: str,
    reached: int,
    voters: int,
    needed: int,
    missing: Mapping[str, str],
    *,
    replaced: Collection[str] = (),
    is_wan: bool = False,
) -> Advice:
    """``reached``: voters, this member included. ``missing``: the others, each with a sentence that
    says why it is not connected. ``replaced``: those of them in whose place another directory or
    member answers, so that no start helps. ``is_wan``: whether this member has the slower
    profile."""
    sentence = (
        f"{me} finds no leader and writes nothing: unless another member leads, DNS stays as it "
        f"is. It reaches {reached} of {voters} voters, and {needed} are needed"
    )
    if missing:
        sentence += f". {_first(list(missing.values()), '; ')}"
    if reached < needed:
        able = [one for one in missing if one not in replaced]
        few = needed - reached
        step = f"start {_some(able, few)} again, or repair the network between them and {me}"
        if len(able) < few:
            own = "the directory that it had" if few == 1 else "the directories that they had"
            step = f"start {_some(list(missing), few)} with {own}"
        too_many = voters - needed + 1
        step += (
            f". Only if {too_many} voter{'s' * (too_many > 1)} can never run again: dnslb raft "
            "recover -cfg FILE -dry-run"
        )
    elif missing:
        step = f"repair the network between {me} and {_some(list(missing), 1)}, which may lead"
    else:
        step = (
            "nothing, if this ends soon; else the disks or the network are too slow: "
            f"{_slower(is_wan)}"
        )
    return Advice("critical", sentence, step)


def no_steady_lease(me: str, lease_s: float, *, is_wan: bool) -> Advice:
    """For a leader whose lease is renewed too late all the time."""
    return Advice(
        "critical",
        f"{me} leads, but may write DNS only now and then, or never: for that, a majority of the "
        f"voters has to answer within {lease_s:g} s all the time",
        f"the network between the members is too slow, or a machine: {_slower(is_wan)}",
    )


def no_steady_leader(elections: int, within_s: float, *, is_wan: bool) -> Advice:
    """For members that elect one leader after the other, each of them too late."""
    return Advice(
        "critical",
        f"the members held {elections} elections within {within_s:g} s, so DNS is written now and "
        "then, or never",
        f"the network between the members is too slow, or a machine: {_slower(is_wan)}",
    )


def is_replaced(step: str) -> bool:
    """Whether a step is about a member whose directory or place somebody else has."""
    return f"{RAFT} remove_server" in step


def _slower(is_wan: bool) -> str:
    if is_wan:
        return "find what slows them down, or let members run nearer to each other"
    return 'set raft-profile = "wan" on all members, and restart them'


def no_reserve(
    needed: Sequence[str], voters: int, majority: int, unreached: Sequence[str]
) -> Advice:
    """``needed``: voters without whom nobody could lead; ``unreached``: pairs of voters that do not
    reach each other, as text."""
    return Advice(
        "warning",
        f"without {' or '.join(needed)} nobody could lead, and DNS would stay as it is: no other "
        f"voter reaches {majority} of {voters}. Not connected: {_first(unreached, ', ')}",
        "start the members that are down, or replace those that are gone for good; where they run, "
        "let them reach each other at the addresses that dnslbctl members shows",
    )


def not_met(me: str, missing: Mapping[str, str]) -> Advice:
    """Before a cluster begins. ``missing``: its other first members, each with a sentence that says
    why it was not met."""
    names = " and ".join(sorted(missing))
    sentence = f"the cluster begins when {names} can be reached, too, and nothing is written before"
    why = _first([missing[one] for one in sorted(missing)], "; ")
    step = f"start dnslb on {names} (dnslb cluster join FILE)"
    return Advice("info", f"{sentence}. {why}", f"{step}; where it runs, open its port for {me}")


def began_without(me: str, address: str, there: str, cluster_id: str) -> Advice:
    """A first member with an empty directory, when another one belongs to a cluster already."""
    return Advice(
        "warning",
        f"{there} belongs to the cluster {cluster_id} already, and {me} has an empty directory: it "
        "waits to be added, and votes for nobody until then",
        f"at {there}: {replace(me, me, address)}",
    )


def not_begun(without_vote: Sequence[str]) -> Advice:
    """Some first members have no vote yet, after the cluster was founded."""
    names = " and ".join(without_vote)
    return Advice(
        "info",
        f"the cluster begins when {names} can vote, too, and nothing is written before",
        f"start dnslb on {names}; to begin without: {RAFT} remove_server {without_vote[0]}",
    )


def _some(names: Sequence[str], count: int) -> str:
    """``m1 or m2``, ``m1 and m2``, ``2 of m1, m2, m3``."""
    if len(names) <= count:
        return " and ".join(names)
    if count == 1:
        return " or ".join(names)
    return f"{count} of {', '.join(names)}"


def _first(texts: Sequence[str], between: str) -> str:
    more = len(texts) - LISTED_MAX
    shown = between.join(texts[:LISTED_MAX])
    return f"{shown}{between}and {more} more" if more > 0 else shown
