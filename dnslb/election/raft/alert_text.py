"""The text of alerts about Raft cluster members, with next steps for the operator. No I/O.

Commands are given in full, so that they can be copied. ``HOST:PORT`` in a handshake refusal is a
placeholder for an address that only the receiver knows.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from typing import NamedTuple

from dnslb.api.alert_kinds import Kind, PeerKind
from dnslb.api.legacy_text import ADDRESS_PLACEHOLDER
from dnslb.api.text import and_more, join_words
from dnslb.model.views.status import NO_FACTS, AlertFacts, Severity

LISTED_MAX = 4
COMMAND = "dnslbctl raft"
_RESET_ADVICE = (
    "move its state directory away, and start it without --raft-bootstrap; dnslbctl status then "
    "shows how to add it"
)
OTHER_CLUSTER_ADVICE = f"stop the member whose cluster is outdated or unwanted, {_RESET_ADVICE}"
UPGRADE_ADVICE = (
    "upgrade the members that run the older release; while dnslbctl members shows a leader there, "
    "upgrade one at a time, the leader last"
)
"""It names no member, because an upgraded member cannot tell which of the others leads."""
FINISH_UPGRADE_ADVICE = (
    "a majority of the voters must run the same dnslb release: start those that are down, or fix "
    "the network between them, and upgrade the others"
)


class AlertText(NamedTuple):
    """The severity, message and next step of an alert; the caller adds the kind and subject."""

    severity: Severity
    sentence: str
    step: str
    facts: AlertFacts = NO_FACTS


AlertsByKey = dict[tuple[Kind | PeerKind, str], AlertText]
"""Alerts, keyed by kind and subject."""


def add_voter_command(member_id: str, address: str = ADDRESS_PLACEHOLDER) -> str:
    """Return the command that adds a member as a voter."""
    return f"{COMMAND} add-voter {member_id} {address}"


def replace_member_commands(old_id: str, new_id: str, address: str = ADDRESS_PLACEHOLDER) -> str:
    """Return the commands that replace a member whose directory or id has changed."""
    return f"{COMMAND} remove-server {old_id}; then {add_voter_command(new_id, address)}"


def issue_certificate_advice(member_id: str) -> str:
    """Return the next step for a member whose certificate has the wrong name or role."""
    return f"issue a certificate for it with dnslb pki issue {member_id} --role member --host HOST"


def certificate_advice(*member_ids: str) -> str:
    """Return the next step after a failed TLS handshake with the given members."""
    return (
        f"check that {join_words([*member_ids, 'this member'])} have valid certificates from the "
        "same CA (raft-ca, raft-crt, raft-key)"
    )


def other_cluster_step(local_id: str, peer: str) -> str:
    """Return the next step for a member without a leader whose peer is in another cluster."""
    return f"if {peer} was recovered with dnslb raft recover, stop {local_id}, {_RESET_ADVICE}"


def enable_local_tls_step(member_id: str) -> str:
    """Return the next step when a peer closes our plaintext connection without a response."""
    return f"if {member_id} uses TLS, this member needs raft-ca, raft-crt and raft-key, too"


def enable_peer_tls_step(member_id: str, address: str) -> str:
    """Return the next step when a peer responds to our TLS connection in plaintext."""
    return (
        f"check what is listening at {address}; if it is {member_id}, it needs raft-ca, "
        "raft-crt and raft-key, because this member uses TLS"
    )


def unreachable_member_advice(member_id: str) -> str:
    """Return the advice to the operator for an alert about an unreachable member."""
    return f"check that {member_id} is running, and that the other members can reach its Raft port"


def unreachable_member_alert(
    member_id: str,
    address: str,
    reason: str,
    leader: str,
    *,
    reachable_from: Sequence[str],
    is_clone_running: bool,
    specific_advice: str = "",
) -> AlertText:
    """Return the alert for a member that does not respond to the leader.

    ``reason`` is the network error, if any. ``reachable_from`` lists the members that do reach it.
    ``specific_advice`` is the next step for the connection failure seen at its address, if any.
    """
    next_step = (
        f"start {member_id}, or fix the network between it and {leader}; only if it is "
        f"permanently lost, run {COMMAND} remove-server {member_id}"
    )
    if specific_advice:
        # The specific advice may be wrong, so append the general advice. For example, a connection
        # that is accepted and then closed may only mean a proxy whose backend is down.
        next_step = f"{specific_advice}; otherwise {next_step}"
    if reachable_from:
        next_step = (
            f"fix the network between {member_id} and {leader}; {member_id} is running and "
            f"still connected to {_join_truncated(reachable_from, ', ')}"
        )
    if is_clone_running:
        next_step = (
            f"the running process is a clone of {member_id}, started from a copy of its state "
            f"directory; stop it, and start {member_id} on its original state directory"
        )
    message = f"{member_id} at {address} is not responding to the leader"
    return AlertText("warning", f"{message} ({reason})" if reason else message, next_step)


def no_leader_alert(
    node: str,
    reachable_count: int,
    total: int,
    quorum: int,
    down_ids: Collection[str],
    *,
    causes: Sequence[str] = (),
    replaced_ids: Collection[str] = (),
    is_wan: bool = False,
) -> AlertText:
    """Return the alert for a member that knows of no leader.

    ``reachable_count`` counts the reachable voters, including this member. ``down_ids`` lists the
    other voters, and ``causes`` says why they are not connected. ``replaced_ids`` lists those whose
    address now has a different member or directory, so that starting them would not help.
    ``is_wan`` is whether this member uses the "wan" timing profile.
    """
    # The missing voters may have a leader of their own, which goes on updating DNS.
    effect = "it cannot update DNS" if down_ids and total > quorum else "DNS updates have stopped"
    count = f"{reachable_count} of {total} voters"
    quorum_text = f"reachable (quorum {quorum})"
    verb = "is" if reachable_count == 1 else "are"
    headline = f"{node} cannot find a leader, so {effect}. Only {count} {verb} {quorum_text}"
    if reachable_count >= quorum:
        headline = f"{node} cannot find a leader although {count} {verb} {quorum_text}, so {effect}"
    message = "; ".join([headline, *causes[:LISTED_MAX]])
    if reachable_count < quorum:
        peers = [member_id for member_id in down_ids if member_id not in replaced_ids]
        gap = quorum - reachable_count
        them = "it" if len(peers) == 1 else "them"
        advice = f"start {_format_choice(peers, gap)}, or fix the network between {them} and {node}"
        if len(peers) < gap:
            directory_text = (
                "its original state directory" if gap == 1 else "their original state directories"
            )
            advice = f"start {_format_choice(list(down_ids), gap)} with {directory_text}"
        loss_count = total - quorum + 1
        subject = f"{loss_count} voter{'s are' if loss_count > 1 else ' is'}"
        advice += f"; only if {subject} permanently lost, see dnslb raft recover --help"
    elif down_ids:
        peer_choice = _format_choice(list(down_ids), 1)
        advice = f"fix the network between {node} and {peer_choice}, which may be the leader"
    else:
        advice = (
            "wait for the election to finish. If no leader is elected, the disks or the "
            f"network are too slow: {_slow_cluster_step(is_wan)}"
        )
    return AlertText("critical", message, advice)


def other_release_alert(local_id: str, voter_ids: Sequence[str], *, is_upgraded: bool) -> AlertText:
    """Return the alert for a member whose release differs from that of the quorum ``voter_ids``."""
    voters_text = _join_truncated(voter_ids, ", ")
    if is_upgraded:
        problem = f"{local_id} is waiting for the other members to be upgraded"
        release = "an older"
        step = UPGRADE_ADVICE
    else:
        problem = f"{local_id} cannot rejoin the cluster until it is upgraded"
        release = "a newer"
        step = f"upgrade dnslb on {local_id}"
    message = (
        f"{problem}: a majority of the voters ({voters_text}) runs {release} dnslb release. That "
        "majority is responsible for failover and alerts, so run dnslbctl there"
    )
    return AlertText("warning", message, step)


def unstable_lease_alert(leader: str, lease_s: float, *, is_wan: bool) -> AlertText:
    """Return the alert for a leader whose lease renewals keep arriving too late."""
    cause = f"a majority of voters does not answer its heartbeats within {lease_s:g} s"
    message = f"the leader {leader} keeps losing its lease, because {cause}"
    return _slow_cluster_alert(f"{message}. DNS updates are delayed or blocked", is_wan)


def frequent_elections_alert(election_count: int, window_s: float, *, is_wan: bool) -> AlertText:
    """Return the alert for a cluster that keeps electing new leaders."""
    message = f"{election_count} leader elections within {window_s:g} s"
    return _slow_cluster_alert(f"{message}, so DNS updates are delayed or blocked", is_wan)


def _slow_cluster_alert(message: str, is_wan: bool) -> AlertText:
    step = f"a member or the network between the members is too slow: {_slow_cluster_step(is_wan)}"
    return AlertText("critical", message, step)


def _slow_cluster_step(is_wan: bool) -> str:
    if is_wan:
        return "find the cause of the latency, or move the members closer together"
    return 'set raft-profile = "wan" on all members, and restart them'


def no_failure_tolerance_alert(
    key_voters: Sequence[str],
    n_voters: int,
    quorum: int,
    broken_links: Collection[frozenset[str]],
    rejected_ids: Sequence[str] = (),
) -> AlertText:
    """Return the alert for a cluster that could not survive the failure of certain voters.

    ``key_voters`` lists the voters without which no leader could be elected. ``broken_links`` holds
    the pairs of voters that are not connected. ``rejected_ids`` lists the voters that are running
    but cannot connect, each of which has its own alert.
    """
    advice = "start any member that is down, or fix the network between them; see dnslbctl members"
    if rejected_ids:
        advice = f"resolve the raft-refused alert for {join_words(rejected_ids)}"
    problem = _join_truncated(_describe_disconnections(broken_links), "; ")
    impact = f"the cluster loses its quorum ({quorum} of {n_voters} voters) and DNS updates stop"
    message = f"failure tolerance 0: {problem}. If {' or '.join(key_voters)} fails, {impact}"
    return AlertText("warning", message, advice)


def _describe_disconnections(pairs: Collection[frozenset[str]]) -> list[str]:
    """Describe the disconnected pairs by voter, starting with the most isolated voter."""
    texts = []
    links = list(pairs)
    while links:
        [(member_id, _)] = Counter(sorted(name for pair in links for name in pair)).most_common(1)
        peers = sorted(name for pair in links if member_id in pair for name in pair - {member_id})
        texts.append(f"{member_id} is unreachable from {join_words(peers)}")
        links = [pair for pair in links if member_id not in pair]
    return texts


def bootstrap_unreachable_alert(
    local_id: str, missing_ids: Collection[str], causes: Sequence[str], custom_advice: str = ""
) -> AlertText:
    """Return the alert for a bootstrap that is waiting to reach other initial members.

    ``missing_ids`` lists them, and ``causes`` says why they were not reached. ``custom_advice``
    replaces the general advice if one of those failures has a known fix.
    """
    names = join_words(sorted(missing_ids))
    message = f"bootstrap is waiting for {names}, so DNS is not updated yet"
    subject = "it is"
    addrs = "its Raft address"
    if len(missing_ids) > 1:
        subject = "they are"
        addrs = "their Raft addresses"
    hint = f"start dnslb on {names}; if {subject} running, check that {local_id} can reach {addrs}"
    return AlertText("info", f"{message}: {'; '.join(causes[:LISTED_MAX])}", custom_advice or hint)


def missed_bootstrap_alert(local_id: str, address: str, peer: str, cluster_id: str) -> AlertText:
    """Return the alert for an empty initial member whose peers have already formed a cluster."""
    cluster = f"the cluster {cluster_id}, to which {peer} already belongs"
    message = f"{local_id} has an empty state directory and is waiting to be added to {cluster}"
    advice = f"run on {peer}: {replace_member_commands(local_id, local_id, address)}"
    facts = AlertFacts(command=add_voter_command(local_id, address))
    return AlertText("warning", message, advice, facts)


def bootstrap_incomplete_alert(nonvoters: Sequence[str]) -> AlertText:
    """Return the alert for a bootstrap in which some initial members are not voters yet."""
    names = join_words(nonvoters)
    command = f"{COMMAND} remove-server {nonvoters[0]}"
    problem = f"bootstrap is waiting for {names} to catch up with the leader"
    advice = f"if this persists, start dnslb on {names}, or remove a lost member with {command}"
    facts = AlertFacts(command=command)
    return AlertText("info", f"{problem}, so DNS is not updated yet", advice, facts)


def _format_choice(names: Sequence[str], count: int) -> str:
    """Format a choice of ``count`` names: ``m1 or m2``, ``m1 and m2`` or ``2 of m1, m2, m3``."""
    if len(names) <= count:
        return join_words(names)
    if count == 1:
        return " or ".join(names)
    return f"{count} of {', '.join(names)}"


def _join_truncated(texts: Sequence[str], separator: str) -> str:
    omitted_count = len(texts) - LISTED_MAX
    noun = " member" if omitted_count == 1 else " members"
    return separator.join(texts[:LISTED_MAX]) + and_more(omitted_count, separator, noun)
