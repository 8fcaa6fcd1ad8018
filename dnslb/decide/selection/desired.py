"""Chooses the addresses that a load balancer should publish, with the rule and the reason.

The rules apply in the order given in `safety.md` 4.3. If no address is known to be healthy and some
are unknown, DNS stays unchanged: unknown is not down.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Literal, NamedTuple

from dnslb.decide.guard.total_outages import LOST_S_MAX, RETURN_S
from dnslb.decide.status import explanations
from dnslb.model.balancers.loadbalancer import ADDRESSES_MAX, Policy, rtype_of, share_of

Rule = Literal[
    "verdict",
    "min-published",
    "recovery",
    "replacement",
    "unknown",
    "keep",
    "all",
    "fallback",
    "none",
    "frozen",
]
HOW_SPARE_IS_PUBLISHED = {"site": "as a last resort", "return": "without failback approval"}
"""The phrase that follows "is published" for each value of `AddressCandidate.spare`."""


class AddressCandidate(NamedTuple):
    """One configured address and its effective state, after flap damping and overrides.

    The address is healthy if ``lives`` is set, and of unknown health if ``unsure`` is set.
    Otherwise it is drained, forced down or unhealthy.
    """

    address: str
    priority: int
    lives: bool
    unsure: bool
    drained: bool
    """Whether the address is drained, which withdraws it regardless of `min-published`."""
    forced: bool
    """Whether an operator forced the address down, which withdraws it regardless of
    `min-published`.
    """
    published: bool
    """Whether the address is currently in DNS."""
    lived_mono: float
    """When the address was last known to be healthy, on the monotonic clock."""
    spare: Literal["", "site", "return"] = ""
    """Why this healthy address is kept out of DNS, although it may be published as a last resort.

    "site" means that its whole site is drained. "return" means that it has recovered and waits for
    the operator to approve the failback. "" means that neither applies.
    """
    up_after_s: float | None = None
    """How long the address must stay up, if that wait is the only reason why it is ``unsure``."""
    is_unchecked: bool = False
    """Whether no agent has reported a check result for the address yet."""

    @property
    def is_taken_out(self) -> bool:
        """Whether an operator has drained the address or forced it down."""
        return self.drained or self.forced


class AddressHistory(NamedTuple):
    """The history of a load balancer that affects which addresses are published."""

    lost: Mapping[str, float] = {}
    """For each address withdrawn as unhealthy, how many seconds before the load balancer's total
    outage it was withdrawn.
    """
    returning: Collection[str] = ()
    """The addresses that stayed in DNS while all addresses were down, and are still within their
    grace period to recover.
    """
    removed: tuple[str, ...] = ()
    """The addresses that are published but no longer configured."""
    new: Collection[str] = ()
    """The newly configured addresses that have had no health state yet."""
    missing: Mapping[str, int] = {}
    """The discovery sources that have no result yet, each with its endpoints' priority.

    It is empty if DNS has nothing that these sources could be expected to replace.
    """
    dropped: Collection[str] = ()
    """The addresses in ``removed`` that do not wait for the sources in ``missing``."""
    failed: Collection[str] = ()
    """The removed addresses that have failed while another one is healthy."""


class DesiredAddresses(NamedTuple):
    """The addresses that a load balancer should publish, with the rule and the explanation."""

    addresses: tuple[str, ...]
    """The addresses in the order of the configuration."""
    rule: Rule
    sentence: str
    awaited: tuple[str, ...] = ()
    """The newly configured addresses whose health is still unknown.

    Until their health is known, the addresses that were removed from the configuration stay in DNS.
    """

    @property
    def mirrors_dns(self) -> bool:
        """Whether the desired addresses are just those already in DNS, as when health is unknown.

        In that case, a record that matches them is no evidence that dnslb wrote it.
        """
        return self.rule in ("unknown", "keep", "frozen")


_NO_HISTORY = AddressHistory()


def choose_addresses(
    policy: Policy,
    candidates: Sequence[AddressCandidate],
    published: Sequence[str] | None,
    past: AddressHistory = _NO_HISTORY,
) -> DesiredAddresses:
    """Return the addresses to publish.

    ``published`` has the addresses that are in DNS, or is None if they have never been read.
    """
    desired = _apply_rules(policy, candidates, published, past)
    if len(candidates) <= ADDRESSES_MAX:
        return desired
    return _limit_rrsets(desired, candidates, frozenset(published or ()))


def _limit_rrsets(
    desired: DesiredAddresses, candidates: Sequence[AddressCandidate], published: frozenset[str]
) -> DesiredAddresses:
    """Keep `ADDRESSES_MAX` addresses of each record type: healthy first, then those in DNS."""
    healthy = {c.address for c in candidates if c.lives}
    ranked = sorted(desired.addresses, key=lambda a: (a not in healthy, a not in published))
    excess: set[str] = set()
    for rtype in ("A", "AAAA"):
        excess.update([a for a in ranked if rtype_of(a) == rtype][ADDRESSES_MAX:])
    if not excess:
        return desired
    subject = "1 more address is" if len(excess) == 1 else f"{len(excess)} more addresses are"
    return desired._replace(
        addresses=tuple(a for a in desired.addresses if a not in excess),
        sentence=(
            f"{desired.sentence}; {subject} not published, because dnslb publishes at most "
            f"{ADDRESSES_MAX} addresses of each IP version for a name"
        ),
    )


def _apply_rules(
    policy: Policy,
    candidates: Sequence[AddressCandidate],
    published: Sequence[str] | None,
    past: AddressHistory,
) -> DesiredAddresses:
    if any(c.lives for c in candidates):
        return _keep_until_replaced(
            _choose_among_healthy(policy, candidates, past), candidates, past
        )
    eligible = [c for c in candidates if not c.drained]
    if past.missing or any(c.unsure for c in eligible):
        standing = _configured_published(policy, candidates, published or (), past)
        out = {c.address for c in candidates if c.is_taken_out}
        addresses = tuple(a for a in standing if a not in out) or standing
        stays = _describe_kept(addresses, published or (), "DNS is unchanged")
        sentence = describe_unknown(candidates, past, "address", "addresses", stays)
        return _keep_until_replaced(
            DesiredAddresses(addresses, "unknown", sentence), candidates, past
        )
    return _apply_all_down_policy(policy, candidates, published, past)


def describe_counts(candidates: Sequence[AddressCandidate], noun: str, nouns: str) -> str:
    """Count the candidates by state, e.g. ``2 of 3 addresses healthy, 1 drained``.

    An address that awaits failback approval counts as healthy. One whose site is drained counts as
    drained, even if it is published as a last resort.
    """
    healthy = drained = forced = 0
    for c in candidates:
        if c.spare == "return" or (c.lives and not c.spare):
            healthy += 1
        elif c.drained or c.spare:
            drained += 1
        elif c.forced:
            forced += 1
    total = len(candidates)
    if total == 1 and not (drained or forced):
        return f"the only {noun} is {'healthy' if healthy else 'down'}"
    text = f"{healthy} of {total} {nouns} healthy"
    for count, state in ((drained, "drained"), (forced, "forced down")):
        if count and count == total:
            return f"{_all_of(total, noun, nouns)} {explanations.is_or_are(candidates)} {state}"
        if count:
            text += f", {count} {state}"
    # An address of unknown health that stays in DNS gets a clause of its own from the caller.
    if unchecked := sum(c.is_unchecked and not c.published for c in candidates):
        text += f", {unchecked} {explanations.NOT_CHECKED}"
    return text


def describe_unknown(
    candidates: Sequence[AddressCandidate], past: AddressHistory, noun: str, nouns: str, effect: str
) -> str:
    """Explain why no candidate is known to be healthy, although not all are known to be down.

    ``effect`` is a clause on what this means for DNS, or "".
    """
    waits = [c.up_after_s for c in candidates if c.up_after_s is not None]
    if past.missing or not waits:
        why = _describe_missing_health(candidates, past, noun, nouns)
        return f"{why}, so {effect}" if effect else why
    subject = f"{len(waits)} of {len(candidates)} {nouns}"
    if len(waits) == len(candidates):
        subject = f"the {noun if len(waits) == 1 else nouns}"
    why = f"waiting {min(waits):g} s for {subject} to stay up (up-after)"
    return f"{why}; {effect}" if effect else why


def _describe_missing_health(
    candidates: Sequence[AddressCandidate], past: AddressHistory, noun: str, nouns: str
) -> str:
    none = f"no {noun} is known to be healthy"
    if past.missing:
        sources = explanations.join_limited(list(past.missing), 3)
        missing = f"no endpoints have been discovered yet from {sources}"
        return f"{none} and {missing}" if candidates else missing
    if all(c.is_unchecked for c in candidates):
        return "there are no health check results yet"
    unknown = sum(c.unsure for c in candidates)
    if unknown == len(candidates):
        return f"the health of {_all_of(unknown, noun, nouns)} is unknown"
    return f"{none} ({unknown} of {len(candidates)} unknown)"


def _all_of(count: int, noun: str, nouns: str) -> str:
    return {1: f"the only {noun}", 2: f"both {nouns}"}.get(count, f"all {count} {nouns}")


def promote_spares(candidates: list[AddressCandidate]) -> list[AddressCandidate]:
    """If no address is healthy, fall back on the spare ones by marking them as healthy.

    A spare address passes its checks, but its site is drained or it awaits failback approval. While
    the health of any address is unknown, spares that are in DNS stay there, but none is added
    (`safety.md` 4.3).
    """
    if any(c.lives for c in candidates) or not any(c.spare for c in candidates):
        return candidates
    may_enter = not any(c.unsure for c in candidates)
    return [
        c._replace(lives=True, drained=False) if c.spare and (may_enter or c.published) else c
        for c in candidates
    ]


def families_lost(
    candidates: Sequence[AddressCandidate],
    wanted: Collection[str],
    published: Collection[str] | None,
) -> tuple[str, ...]:
    """Return the address family that is missing from DNS because all its addresses are down.

    The result has at most one entry, and is empty unless the other family is published.
    """
    willing = [c for c in candidates if not c.is_taken_out]
    best = min((c.priority for c in willing), default=0)
    active = min((c.priority for c in willing if c.lives), default=best)
    standing = {rtype_of(a) for a in (*wanted, *(published or ()))}
    lost = []
    for rtype, family in (("A", "IPv4"), ("AAAA", "IPv6")):
        own = [c for c in willing if c.priority <= active and rtype_of(c.address) == rtype]
        is_dead = bool(own) and not any(c.lives or c.unsure for c in own)
        if is_dead and standing and rtype not in standing:
            lost.append(family)
    return tuple(lost)


def _choose_among_healthy(
    policy: Policy, candidates: Sequence[AddressCandidate], past: AddressHistory
) -> DesiredAddresses:
    """Choose the addresses to publish when at least one address is healthy.

    Normally, only the healthy addresses of the best (lowest) priority are published. Addresses of a
    better priority that are in DNS but of unknown health stay there. In that case, the other
    addresses in DNS also stay, unless they are unhealthy.
    """
    able = [c for c in candidates if c.lives or (c.unsure and c.published)]
    active = min(c.priority for c in able)
    leads = any(c.lives and c.priority == active for c in able)
    chosen = {c.address for c in able if c.priority == active or (c.published and not leads)}
    rule: Rule = "verdict"
    sentence = describe_counts(candidates, "address", "addresses")
    if len(priorities := {c.priority for c in candidates}) > 1:
        if leads:
            tier = "primary" if active == min(priorities) else "standby"
            sentence += f"; the {tier} (priority {active}) is active"
        else:
            sentence += (
                "; dnslb does not fail over to a standby while the health of the priority "
                f"{active} endpoints is unknown"
            )
    if leads and (unsure := [c.address for c in candidates if c.unsure and c.address in chosen]):
        verb = (
            "stays in DNS while its health is unknown"
            if len(unsure) == 1
            else "stay in DNS while their health is unknown"
        )
        sentence += f"; {explanations.join_limited(unsure, 3)} {verb}"
    for kind, how in HOW_SPARE_IS_PUBLISHED.items():
        if spares := [c.address for c in candidates if c.spare == kind and c.address in chosen]:
            sentence += (
                f"; {explanations.join_limited(spares)} {explanations.is_or_are(spares)} published "
                f"{how}, because no other address is available"
            )
    returning = [
        c.address
        for c in candidates
        if c.address in past.returning
        and c.priority == active
        and not (c.is_taken_out or c.address in chosen)
    ]
    if returning:
        chosen.update(returning)
        rule = "recovery"
        verb = "stays" if len(returning) == 1 else "stay"
        sentence += (
            f"; {explanations.join_limited(returning, 3)} {verb} in DNS for up to "
            f"{policy.up_after_s + RETURN_S:g} s after a total outage, to spread the load"
        )
    if kept := _kept_for_min_published(policy, candidates, chosen, active):
        chosen.update(kept)
        rule = "min-published"
        verb = "stays" if len(kept) == 1 else "stay"
        sentence += (
            f"; {', '.join(kept)} {verb} in DNS (min-published = {policy.min_published_text})"
        )
    return DesiredAddresses(
        tuple(c.address for c in candidates if c.address in chosen), rule, sentence
    )


def _kept_for_min_published(
    policy: Policy, candidates: Sequence[AddressCandidate], chosen: set[str], active: int
) -> list[str]:
    """Return the additional addresses that stay published to satisfy `min-published`."""
    if (share := policy.min_share) is None:
        missing = int(policy.min_published) - len(chosen)
        return _most_recently_healthy(candidates, chosen, active)[:missing] if missing > 0 else []
    spare = _most_recently_healthy(candidates, chosen, active)
    kept = []
    for rtype in ("A", "AAAA"):
        able = [c for c in candidates if c.priority == active and not c.is_taken_out]
        size = sum(rtype_of(c.address) == rtype for c in able)
        missing = share_of(share, size) - sum(rtype_of(a) == rtype for a in chosen)
        kept += [a for a in spare if rtype_of(a) == rtype][: max(0, missing)]
    return kept


def _most_recently_healthy(
    candidates: Sequence[AddressCandidate], chosen: set[str], active: int
) -> list[str]:
    """Return the addresses that are in DNS but not in ``chosen``, with the best one to keep first.

    Addresses of the ``active`` priority come first, and then the most recently healthy ones.
    Addresses that are drained or forced down are excluded.
    """
    spare = [
        c for c in candidates if c.published and not c.is_taken_out and c.address not in chosen
    ]
    spare.sort(key=lambda c: (c.priority != active, -c.lived_mono, c.priority, c.address))
    return [c.address for c in spare]


def _keep_until_replaced(
    desired: DesiredAddresses, candidates: Sequence[AddressCandidate], past: AddressHistory
) -> DesiredAddresses:
    """Keep removed addresses published until the health of their replacements is known."""
    chosen = frozenset(desired.addresses)
    removed = [a for a in past.removed if a not in chosen]
    if not removed:
        return desired
    active = min((c.priority for c in candidates if c.lives), default=math.inf)
    new = frozenset(past.new)
    awaited = {
        c.address: c.priority
        for c in candidates
        if c.address in new and c.unsure and not (c.published or c.is_taken_out)
    }
    awaited = {one: p for one, p in {**awaited, **past.missing}.items() if p <= active}
    unchecked = tuple(one for one in awaited if one not in past.missing)
    removed = [a for a in removed if unchecked or a not in past.dropped]
    if not (awaited and removed):
        return desired
    addresses, why = desired.addresses, f"{desired.sentence}; "
    if min(awaited.values()) < active < math.inf:
        # The new addresses have a better priority, but their health is not known yet. Add nothing
        # to DNS until it is, or standby addresses would be published for a moment.
        standing = {c.address for c in candidates if c.published}
        addresses, why = tuple(a for a in addresses if a in standing), ""
    verb = "stays" if len(removed) == 1 else "stay"
    sentence = (
        f"{why}{explanations.join_limited(removed)} (no longer configured) {verb} in DNS until "
        + explanations.describe_awaited(unchecked, [one for one in awaited if one in past.missing])
    )
    rule: Rule = "replacement" if desired.rule == "verdict" else desired.rule
    return DesiredAddresses((*addresses, *removed), rule, sentence, unchecked)


def _apply_all_down_policy(
    policy: Policy,
    candidates: Sequence[AddressCandidate],
    published: Sequence[str] | None,
    past: AddressHistory,
) -> DesiredAddresses:
    """Apply the `when-all-down` policy to a load balancer without a healthy address."""
    head = describe_counts(candidates, "address", "addresses")
    match policy.when_all_down:
        case "keep":
            return _keep_published(head, policy, candidates, published, past)
        case "all":
            willing = tuple(c.address for c in candidates if not c.drained)
            addresses = willing or tuple(c.address for c in candidates)
            return DesiredAddresses(
                addresses,
                "all",
                f"{head}, so unhealthy addresses are published (when-all-down = all)",
            )
        case "fallback" if not policy.fallback:
            names = explanations.join_limited(policy.fallback_names)
            head = f"{head}, and the fallback {names} has no known address"
            return _keep_published(head, policy, candidates, published, past)
        case "fallback":
            return DesiredAddresses(
                policy.fallback,
                "fallback",
                f"{head}, so the fallback is published (when-all-down = fallback)",
            )
        case "none":
            return DesiredAddresses(
                (), "none", f"{head}, so no address is published (when-all-down = none)"
            )


def _configured_published(
    policy: Policy,
    candidates: Sequence[AddressCandidate],
    published: Sequence[str],
    past: AddressHistory,
) -> tuple[str, ...]:
    """Return the addresses in DNS that are still configured.

    If none of them is, return the other addresses in DNS, so that the name is not left empty.
    """
    known = dict.fromkeys([*(c.address for c in candidates), *policy.fallback])
    in_dns = frozenset(published)
    configured = tuple(a for a in known if a in in_dns)
    return configured or tuple(a for a in published if a not in past.failed)


def _keep_published(
    head: str,
    policy: Policy,
    candidates: Sequence[AddressCandidate],
    published: Sequence[str] | None,
    past: AddressHistory,
) -> DesiredAddresses:
    """Choose the addresses to publish when all are down and ``when-all-down = keep``.

    This policy never empties a name that has addresses. The addresses in DNS stay, except for those
    that are drained or forced down. Addresses that were withdrawn as unhealthy shortly before the
    outage are published again.
    """
    standing = _configured_published(policy, candidates, published or (), past)
    if all(a in past.lost for a in standing):
        # Keep the addresses that were removed from the configuration too: one of them may be the
        # only address that still works.
        standing = tuple(dict.fromkeys((*standing, *past.removed)))
    out = {c.address for c in candidates if c.is_taken_out}
    back, displaced = _republished_in_outage(policy, candidates, past)
    wanted = {a for a in standing if not (a in out or a in displaced)} | back
    restored = back or wanted.intersection(past.lost)
    kept = _describe_kept(wanted, published or (), "the current records are kept")
    effect = f", so {kept}" if kept else ""
    if wanted and wanted.isdisjoint(c.address for c in candidates):
        effect = (
            f", so DNS keeps {explanations.join_limited(sorted(wanted), 3)}, which "
            f"{explanations.is_or_are(wanted)} not among the endpoints"
        )
    if back:
        what = f"{explanations.join_limited(sorted(back), 3)} {explanations.is_or_are(back)}"
        effect = f", so {what} added back as a last resort"
        if displaced:
            effect += ", in place of the standby"
    elif restored or not wanted:
        last = wanted or set(standing)
        what = explanations.join_limited(sorted(last), 3)
        if last == {c.address for c in candidates}:
            what = "it" if len(last) == 1 else "they"
        effect = f"; {what} {'stays' if len(last) == 1 else 'stay'} in DNS as a last resort"
    text = f"{head}{effect} (when-all-down = {policy.when_all_down})"
    if not (back or published):  # There are no records to keep, or none are known.
        text = f"{head}, so {'DNS is unchanged' if published is None else 'no record is created'}"
    order = dict.fromkeys([*(c.address for c in candidates), *standing])
    return DesiredAddresses(tuple(a for a in order if a in wanted) or standing, "keep", text)


def _describe_kept(wanted: Collection[str], published: Sequence[str], all_of_it: str) -> str:
    """Return a clause for an explanation, such as "192.0.2.1 stays in DNS", or "" if none does.

    If all published addresses stay, the text ``all_of_it`` is used instead of listing them.
    """
    staying = frozenset(wanted)
    stay = [address for address in published if address in staying]
    if len(stay) == len(published):
        return all_of_it
    verb = "stays" if len(stay) == 1 else "stay"
    return f"{explanations.join_limited(stay, 3)} {verb} in DNS" if stay else ""


def _republished_in_outage(
    policy: Policy, candidates: Sequence[AddressCandidate], past: AddressHistory
) -> tuple[set[str], set[str]]:
    """Return the addresses to add to DNS and to remove from it when all addresses are down.

    The addresses to add are those that were withdrawn as this total outage began. The addresses to
    remove are the standby addresses that replaced them just before the standbys failed too. Undoing
    both changes keeps addresses of only one priority in DNS.
    """
    willing = [c for c in candidates if not c.is_taken_out]
    lost = [
        c for c in willing if not c.published and past.lost.get(c.address, math.inf) <= LOST_S_MAX
    ]
    if not lost:
        return set(), set()
    late_s = policy.up_after_s + RETURN_S
    late = min((c.priority for c in lost if past.lost[c.address] <= late_s), default=None)
    standing = {c.priority for c in willing if c.published}
    if late is not None and (not standing or late < min(standing)):
        displaced = {c.address for c in willing if c.published and c.priority != late}
        return {c.address for c in lost if c.priority == late}, displaced
    priorities = standing or {min(c.priority for c in lost)}
    return {c.address for c in lost if c.priority in priorities}, set()
