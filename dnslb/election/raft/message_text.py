"""The text of alerts about Raft cluster members, with next steps for the operator. No I/O.

Commands are given in full, so that they can be copied. ``HOST:PORT`` in a handshake refusal is a
placeholder for an address that only the receiver knows.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from dnslb.api.legacy_text import ADDRESS_PLACEHOLDER
from dnslb.model.status import NO_FACTS, AlertFacts, Severity

LISTED_MAX = 4
RAFT = "dnslbctl raft"
OTHER_CLUSTER = (
    "stop the one that is in the wrong cluster, move its directory away, and start it without "
    "-raft-bootstrap; dnslbctl status then shows how to add it to the other one"
)


class Advice(NamedTuple):
    """The severity, message and next step of an alert; the caller adds the kind and subject."""

    severity: Severity
    sentence: str
    step: str
    facts: AlertFacts | None = NO_FACTS


def add(member_id: str, address: str = ADDRESS_PLACEHOLDER) -> str:
    """Return the command that adds a member as a voter."""
    return f"{RAFT} add_voter {member_id} {address}"


def replace(old: str, new: str, address: str = ADDRESS_PLACEHOLDER) -> str:
    """Return the commands that replace a member whose directory or id has changed."""
    return f"{RAFT} remove_server {old}; then {add(new, address)}"


def certificate(member_id: str) -> str:
    """Return the next step for a member whose certificate has the wrong name or role."""
    return f"dnslb pki issue {member_id} -role member -host HOST makes a certificate for it"


def valid_certificates(member_id: str) -> str:
    """Return the next step after a failed TLS handshake."""
    return (
        f"see that {member_id} and this member have valid certificates of the same CA (raft-ca, "
        "raft-crt, raft-key), and that their clocks are right (docs/tls.md)"
    )


def with_tls(member_id: str) -> str:
    """Return the next step when a peer closes our plaintext connection without a response."""
    return f"if {member_id} uses TLS, this member needs raft-ca, raft-crt and raft-key, too"


def without_tls(member_id: str, address: str) -> str:
    """Return the next step when a peer responds to our TLS connection in plaintext."""
    return (
        f"see what listens at {address}; if it is {member_id}, it needs raft-ca, raft-crt and "
        "raft-key, as this member has them"
    )


def look_at(member_id: str) -> str:
    """Return the next step for an unreachable member."""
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
    """Return the alert for a member that does not respond to the leader.

    ``heard_by`` lists the members that do reach it. ``known_step`` is the next step for the
    connection failure seen at its address, if any.
    """
    step = (
        f"start {member_id}, or repair the network between it and {leader}; only if it is gone for "
        f"good: {RAFT} remove_server {member_id}"
    )
    if known_step:
        # A connection that is accepted and then closed may only be a proxy whose backend is down.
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
    """Return the alert for a member that knows of no leader.

    ``reached`` counts the reachable voters, including this member. ``missing`` maps each other
    voter to the reason why it is not connected. ``replaced`` lists those whose address now has a
    different member or directory, so that starting them would not help. ``is_wan`` is whether this
    member uses the "wan" timing profile.
    """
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
    """Return the alert for a leader whose lease renewals keep arriving too late."""
    return Advice(
        "critical",
        f"{me} leads, but may write DNS only now and then, or never: for that, a majority of the "
        f"voters has to answer within {lease_s:g} s all the time",
        f"the network between the members is too slow, or a machine: {_slower(is_wan)}",
    )


def no_steady_leader(elections: int, within_s: float, *, is_wan: bool) -> Advice:
    """Return the alert for a cluster that keeps electing new leaders."""
    return Advice(
        "critical",
        f"the members held {elections} elections within {within_s:g} s, so DNS is written now and "
        "then, or never",
        f"the network between the members is too slow, or a machine: {_slower(is_wan)}",
    )


def _slower(is_wan: bool) -> str:
    if is_wan:
        return "find what slows them down, or let members run nearer to each other"
    return 'set raft-profile = "wan" on all members, and restart them'


def no_reserve(
    needed: Sequence[str], voters: int, majority: int, unreached: Sequence[str]
) -> Advice:
    """Return the alert for a cluster that could not survive the failure of certain voters.

    ``needed`` lists the voters without which no leader could be elected. ``unreached`` describes
    the pairs of voters that are not connected.
    """
    return Advice(
        "warning",
        f"without {' or '.join(needed)} nobody could lead, and DNS would stay as it is: no other "
        f"voter reaches {majority} of {voters}. Not connected: {_first(unreached, ', ')}",
        "start the members that are down, or replace those that are gone for good; where they run, "
        "let them reach each other at the addresses that dnslbctl members shows",
    )


def not_met(me: str, missing: Mapping[str, str]) -> Advice:
    """Return the alert for a bootstrap that is waiting to reach other initial members.

    ``missing`` maps each of them to the reason why it was not reached.
    """
    names = " and ".join(sorted(missing))
    sentence = f"the cluster begins when {names} can be reached, too, and nothing is written before"
    why = _first([missing[one] for one in sorted(missing)], "; ")
    step = f"start dnslb on {names} (dnslb cluster join FILE)"
    return Advice("info", f"{sentence}. {why}", f"{step}; where it runs, open its port for {me}")


def began_without(me: str, address: str, there: str, cluster_id: str) -> Advice:
    """Return the alert for an empty initial member whose peers have already formed a cluster."""
    return Advice(
        "warning",
        f"{there} belongs to the cluster {cluster_id} already, and {me} has an empty directory: it "
        "waits to be added, and votes for nobody until then",
        f"at {there}: {replace(me, me, address)}",
        AlertFacts(command=add(me, address)),
    )


def not_begun(without_vote: Sequence[str]) -> Advice:
    """Return the alert for a bootstrap in which some initial members are not voters yet."""
    names, command = " and ".join(without_vote), f"{RAFT} remove_server {without_vote[0]}"
    return Advice(
        "info",
        f"the cluster begins when {names} can vote, too, and nothing is written before",
        f"start dnslb on {names}; to begin without: {command}",
        AlertFacts(command=command),
    )


def _some(names: Sequence[str], count: int) -> str:
    """Format a choice of ``count`` names: ``m1 or m2``, ``m1 and m2`` or ``2 of m1, m2, m3``."""
    if len(names) <= count:
        return " and ".join(names)
    if count == 1:
        return " or ".join(names)
    return f"{count} of {', '.join(names)}"


def _first(texts: Sequence[str], between: str) -> str:
    more = len(texts) - LISTED_MAX
    shown = between.join(texts[:LISTED_MAX])
    return f"{shown}{between}and {more} more" if more > 0 else shown
