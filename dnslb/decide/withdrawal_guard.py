"""Limits how many addresses may leave DNS at once.

Within a window only a share of each load balancer's addresses, and of all, is out of DNS. The rest
is *held* until a person approves it or the endpoints live again; a new window does not release it.
Additions, and withdrawals by operators, are never limited (`safety.md` 4.4 to 4.6).
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from dnslb.decide.votes import Agents
from dnslb.model.decision_settings import GuardSettings, Settings
from dnslb.model.fingerprint import digest_of
from dnslb.model.instant import Now
from dnslb.model.loadbalancer import rtype_of, share_of
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import OperatorState
from dnslb.model.records import RRsetKey
from dnslb.model.stored_state import Flaps, GuardMemory, Held, Member, Window

LOST_S_MAX = 600.0
"""An address that was withdrawn at most this long before an outage counts as part of it."""
RETURN_S = 10.0
"""How much later than the first one an address may return after an outage, beside `up-after`."""
_WHOLE = ""
"""Stands in the stored state in place of an address: since when all of them are dead."""


@dataclass(slots=True)
class Losses:
    """Of one load balancer, as monotonic instants. ``addresses``: when verdicts withdrew each one
    that has not lived since. ``down_since``: when every address was known to be dead; kept until
    the others have had time to return after the first one."""

    addresses: dict[str, float] = field(default_factory=dict)
    down_since: float | None = None


class Outages:
    """Which addresses verdicts withdrew, and which load balancers are completely dead.

    An outage of a whole load balancer publishes its lost addresses again; withdrawing them later
    only undoes that (`safety.md` 4.9). Stored with the guard's state. ``version`` grows with each
    change that must be stored.
    """

    def __init__(self) -> None:
        self._losses: dict[str, Losses] = {}
        self._kept_out: dict[str, set[str]] = {}
        self._oldest_mono = math.inf
        self.version = 0

    def __bool__(self) -> bool:
        return bool(self._losses)

    def of(self, lb: str) -> Losses | None:
        return self._losses.get(lb)

    def has_lost(self, member: Member) -> bool:
        losses = self._losses.get(member[0])
        return losses is not None and member[1] in losses.addresses

    def note_lost(self, member: Member, mono: float) -> None:
        """A verdict withdraws it. The first time counts until it lives again."""
        lb, address = member
        losses = self._losses.setdefault(lb, Losses())
        if address not in losses.addresses:
            losses.addresses[address] = mono
            self._oldest_mono = min(self._oldest_mono, mono)
            self.version += 1

    def note_living(self, lb: str, living: Collection[str]) -> None:
        if (losses := self._losses.get(lb)) is None:
            return
        for address in losses.addresses.keys() & living:
            del losses.addresses[address]
            self.version += 1
        self._drop_empty(lb, losses)

    def begin(self, lb: str, mono: float) -> float:
        """Every address is known to be dead; returns since when."""
        losses = self._losses.setdefault(lb, Losses())
        if losses.down_since is None:
            losses.down_since = mono
            self.version += 1
        return losses.down_since

    def end(self, lb: str) -> None:
        """An address lives again, and the others have had time to return."""
        if (losses := self._losses.get(lb)) is not None and losses.down_since is not None:
            losses.down_since = None
            self.version += 1
            self._drop_empty(lb, losses)

    def forget(self, member: Member) -> None:
        """An operator took it out: an outage does not publish it again."""
        self.note_living(member[0], (member[1],))

    def kept_out_of(self, lb: str) -> Collection[str]:
        """Addresses that return only when a person approves it (`safety.md` 4.12)."""
        return self._kept_out.get(lb, ())

    def keep_out(self, lb: str, addresses: Collection[str]) -> None:
        """Verdicts withdraw them."""
        if addresses and not (kept := self._kept_out.setdefault(lb, set())).issuperset(addresses):
            kept.update(addresses)
            self.version += 1

    def let_in(self, lb: str, addresses: Collection[str]) -> None:
        """They are in DNS, or may return by themselves."""
        if (kept := self._kept_out.get(lb)) and not kept.isdisjoint(addresses):
            self.version += 1
            if left := kept.difference(addresses):
                self._kept_out[lb] = left
            else:
                del self._kept_out[lb]

    def keep(self, lbs: Collection[str]) -> None:
        """Forgets load balancers that are not among these."""
        for known in (self._losses, self._kept_out):
            for lb in known.keys() - lbs:
                del known[lb]

    def _drop_empty(self, lb: str, losses: Losses) -> None:
        if losses.down_since is None and not losses.addresses:
            del self._losses[lb]

    def to_memory(self, now: Now) -> dict[Member, float]:
        """Ages in seconds. What was lost too long ago for any outage to come is left out."""
        mono = now.mono
        if self._oldest_mono < mono - LOST_S_MAX:
            self._drop_older(mono - LOST_S_MAX)
        memory: dict[Member, float] = {}
        # Composed for every commit: after a mass failure that is some ten thousand entries.
        for lb, losses in self._losses.items():
            if losses.down_since is not None:
                memory[lb, _WHOLE] = max(0.0, mono - losses.down_since)
            for address, at in losses.addresses.items():
                memory[lb, address] = mono - at if at < mono else 0.0
        return memory

    @property
    def kept_out(self) -> frozenset[Member]:
        return frozenset((lb, address) for lb, kept in self._kept_out.items() for address in kept)

    def restore_kept_out(self, members: Collection[Member]) -> None:
        self._kept_out = {}
        for lb, address in members:
            self._kept_out.setdefault(lb, set()).add(address)

    def _drop_older(self, since_mono: float) -> None:
        self._oldest_mono = math.inf
        for lb, losses in list(self._losses.items()):
            if losses.down_since is None:
                losses.addresses = {a: at for a, at in losses.addresses.items() if at >= since_mono}
                self._drop_empty(lb, losses)
            self._oldest_mono = min([self._oldest_mono, *losses.addresses.values()])

    def restore(self, memory: Mapping[Member, float], older_s: float, now: Now) -> None:
        """Takes over ages that were composed ``older_s`` seconds ago."""
        self._losses, self._oldest_mono = {}, -math.inf
        for (lb, address), age_s in memory.items():
            losses, at = self._losses.setdefault(lb, Losses()), now.mono - age_s - older_s
            if address == _WHOLE:
                losses.down_since = at
            else:
                losses.addresses[address] = at


APPROVAL_S_MAX = 600.0
_OTHERS = ""
"""Stands in the stored memory for all load balancers that lost nothing in the window."""


class Withdrawal(NamedTuple):
    """Addresses that one RRset is to lose. ``exempt``: taken out or approved by an operator.
    ``dead``: dead by the agents' verdict. ``keeps_living``: the load balancer keeps a living
    endpoint, so it is judged first. ``unlimited``: they count, but nothing holds them.
    ``for_good``: the dead ones return only when a person approves it. ``published``: how many
    addresses the load balancer has in DNS."""

    lb: str
    key: RRsetKey
    addresses: frozenset[str]
    exempt: frozenset[str]
    keeps_living: bool
    share: float
    dead: frozenset[str] = frozenset()
    unlimited: frozenset[str] = frozenset()
    for_good: bool = False
    published: int = 0


def _once(counts: Mapping[str, int]) -> Counter[str]:
    """By plain name: a server that dies leaves all its providers, and is one death all the same."""
    found = Counter[str]()
    for lb, count in counts.items():
        name = plain_name(lb)
        found[name] = max(found[name], count)
    return found


@dataclass(slots=True)
class _Window:
    """``withdrawn``: counts against the limits, ``spent`` by load balancer. ``back``: those of them
    that were in DNS again, and have not left since. ``total``, ``lost``: what was in DNS and what
    left, where a name that several providers have counts once. ``sizes``: ``total`` by name."""

    opened_mono: float
    base: dict[str, int]
    withdrawn: set[Member] = field(default_factory=set)
    spent: Counter[str] = field(default_factory=Counter)
    sizes: Counter[str] = field(default_factory=Counter)
    total: int = 0
    lost: Counter[str] = field(default_factory=Counter)
    lost_total: int = 0
    back: set[Member] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.sizes = _once(self.base)
        self.total = self.sizes.total()

    def include(self, lb: str, published: int) -> None:
        """Addresses that were published after the window opened count in the total, too. Otherwise
        a window that opened when there were few would let all later ones go."""
        name = plain_name(lb)
        more = published - self.sizes[name]
        if more > 0:
            # A restored window does not know how many of the others are this name's.
            known = min(more, self.sizes[_OTHERS])
            self.sizes[_OTHERS] -= known
            self.sizes[name] += more
            self.total += more - known

    def to_base(self) -> dict[str, int]:
        """What is to be stored, with every decision: only who lost something counts by itself."""
        base = {lb: self.base[lb] for lb in self.spent if lb in self.base}
        others = self.total - _once(base).total()
        return base if others <= 0 else {**base, _OTHERS: others}

    def charge(self, member: Member) -> bool:
        """Whether it did not count yet."""
        self.back.discard(member)
        if member in self.withdrawn:
            return False
        self.withdrawn.add(member)
        self.spent[member[0]] += 1
        name = plain_name(member[0])
        if self.spent[member[0]] > self.lost[name]:
            self.lost[name] += 1
            self.lost_total += 1
        return True

    def lost_with(self, lb: str) -> int:
        """How many of all will have left if one more of this load balancer does."""
        return self.lost_total + (self.spent[lb] >= self.lost[plain_name(lb)])

    def drop_returned(self) -> bool:
        """What is in DNS again does not count any more; whether there was any. Only when the room
        is needed: otherwise each return would be a change that must be stored."""
        if not self.back:
            return False
        self.withdrawn -= self.back
        self.spent.subtract(lb for lb, _ in self.back)
        self.lost = _once(self.spent)
        self.lost_total = self.lost.total()
        self.back.clear()
        return True


@dataclass(slots=True)
class Episode:
    """Held withdrawals from one RRset, from the first until none is left."""

    number: int
    since_mono: float
    addresses: set[str]


class Guard:
    """Judges withdrawals. Keeps monotonic instants, and stores ages."""

    def __init__(self) -> None:
        self._window: _Window | None = None
        self._episodes: dict[RRsetKey, Episode] = {}
        self._version = 0
        self._count = 0
        self.outages = Outages()

    def judge(
        self,
        withdrawals: Iterable[Withdrawal],
        published: Mapping[str, int],
        settings: GuardSettings,
        now: Now,
        held: dict[RRsetKey, frozenset[str]],
    ) -> Iterator[None]:
        """Fills ``held`` with what each RRset must keep for now; charges the rest to the window.
        In steps, since thousands would hold the event loop too long.

        ``published``: addresses in DNS per load balancer, the denominator if a window opens.
        """
        if self._window and now.mono - self._window.opened_mono >= settings.window_s:
            self._window = None
            self._version += 1
        order = sorted(withdrawals, key=lambda w: (not w.keeps_living, w.key))
        yield
        if window := self._window:
            for w in order:
                window.include(w.lb, max(w.published, published.get(w.lb, 0)))
                yield
        for withdrawal in order if self.outages else ():
            self._charge_again(withdrawal, published, now)
            yield
        for withdrawal in order:
            kept = self._judge_one(withdrawal, published, settings, now)
            if kept:
                held[withdrawal.key] = kept
            yield

    def has_judged(self, w: Withdrawal, settings: GuardSettings, now: Now) -> bool:
        """Whether the present window counts all these addresses, or they are held, so that `judge`
        says the same again."""
        episode, window = self._episodes.get(w.key), self._window
        left = w.addresses - w.exempt - (episode.addresses if episode else frozenset())
        if not left:
            return True
        if window is None or now.mono - window.opened_mono >= settings.window_s:
            return False
        members = {(w.lb, address) for address in left}
        return members <= window.withdrawn and members.isdisjoint(window.back)

    def note_published(self, lb: str, addresses: Iterable[str]) -> None:
        """They are in DNS, as wanted, and no write is under way."""
        if (window := self._window) and window.spent.get(lb):
            members = {(lb, address) for address in addresses}
            window.back |= members & window.withdrawn

    def lost(self, settings: GuardSettings, now: Now) -> set[Member]:
        """What verdicts withdrew within the present window, and what has not lived since."""
        window = self._window
        if window is None or now.mono - window.opened_mono >= settings.window_s:
            return set()
        return {member for member in window.withdrawn if self.outages.has_lost(member)}

    def needs_counts(
        self, withdrawals: Iterable[Withdrawal], settings: GuardSettings, now: Now
    ) -> bool:
        """Whether `judge` needs ``published``, which takes time to count."""
        window = self._window
        if window is not None and now.mono - window.opened_mono >= settings.window_s:
            window = None
        for w in withdrawals:
            if window is None or w.lb not in window.base:
                episode = self._episodes.get(w.key)
                if w.addresses - w.exempt - (episode.addresses if episode else set()):
                    return True
        return False

    def _charge_again(self, w: Withdrawal, published: Mapping[str, int], now: Now) -> None:
        """Addresses that had left before, and that only an outage published again, count first, but
        are not held a second time."""
        episode = self._episodes.get(w.key)
        latched = episode.addresses if episode else frozenset[str]()
        for address in w.addresses - w.exempt - latched:
            if self.outages.has_lost((w.lb, address)):
                self._window = self._window or _Window(now.mono, dict(published))
                self._version += self._window.charge((w.lb, address))

    def _judge_one(
        self, w: Withdrawal, published: Mapping[str, int], settings: GuardSettings, now: Now
    ) -> frozenset[str]:
        episode = self._episodes.get(w.key)
        kept: set[str] = set()
        for address in sorted(w.addresses - w.exempt):
            member = (w.lb, address)
            latched = episode is not None and address in episode.addresses
            is_limited = address not in w.unlimited
            if latched or not self._charge(
                member, w.share, published, settings, now, is_limited=is_limited
            ):
                kept.add(address)
            elif address in w.dead:
                self.outages.note_lost(member, now.mono)
        if w.for_good:
            self.outages.keep_out(w.lb, (w.addresses & w.dead) - kept)
        if kept:
            if episode is None:
                self._count += 1
                episode = self._episodes[w.key] = Episode(self._count, now.mono, set())
            if not episode.addresses.issuperset(kept):
                episode.addresses |= kept
                self._version += 1
        return frozenset(kept)

    def _charge(
        self,
        member: Member,
        share: float,
        published: Mapping[str, int],
        settings: GuardSettings,
        now: Now,
        *,
        is_limited: bool,
    ) -> bool:
        """Takes one address from the budget; False when there is none left."""
        window = self._window or _Window(now.mono, dict(published))
        lb = member[0]
        base = window.base.get(lb, published.get(lb, 0))

        def has_room() -> bool:
            if member in window.withdrawn or not is_limited:
                return True
            if share < 1 and window.spent[lb] + 1 > share_of(share, base):
                return False
            total_share = settings.max_withdraw_total
            counts = total_share < 1 and window.total >= settings.total_from
            return not counts or window.lost_with(lb) <= share_of(total_share, window.total)

        if not has_room() and not (window.drop_returned() and has_room()):
            return False
        window.base.setdefault(lb, base)
        self._version += window.charge(member)
        self._window = window
        return True

    def release(self, key: RRsetKey, addresses: Collection[str]) -> None:
        """Life returned, or an approved withdrawal is done: these wait no longer."""
        episode = self._episodes.get(key)
        if episode is not None and not episode.addresses.isdisjoint(addresses):
            episode.addresses.difference_update(addresses)
            self._version += 1
            if not episode.addresses:
                del self._episodes[key]

    def episode(self, key: RRsetKey) -> Episode | None:
        return self._episodes.get(key)

    @property
    def episodes(self) -> Mapping[RRsetKey, Episode]:
        return self._episodes

    def to_memory(self, flaps: Mapping[Member, Flaps], now: Now) -> GuardMemory:
        """Everything as ages, composed at this instant."""
        window = self._window
        held = {
            key: Held(e.number, max(0.0, now.mono - e.since_mono), frozenset(e.addresses))
            for key, e in self._episodes.items()
        }
        return GuardMemory(
            window=None
            if window is None
            else Window(
                max(0.0, now.mono - window.opened_mono),
                window.to_base(),
                frozenset(window.withdrawn),
            ),
            held=held,
            flaps=flaps,
            episodes=self._count,
            lost=self.outages.to_memory(now),
            kept_out=self.outages.kept_out,
        )

    def restore(self, memory: GuardMemory, older_s: float, now: Now) -> None:
        """Adopts the state that the previous leader composed ``older_s`` seconds ago."""
        self._window = None
        if memory.window is not None:
            opened = now.mono - memory.window.age_s - older_s
            self._window = _Window(opened, dict(memory.window.base))
            for member in memory.window.withdrawn:
                self._window.charge(member)
        self._episodes = {
            key: Episode(held.episode, now.mono - held.age_s - older_s, set(held.addresses))
            for key, held in memory.held.items()
        }
        self._count = memory.episodes
        self.outages.restore(memory.lost, older_s, now)
        self.outages.restore_kept_out(memory.kept_out)

    @property
    def version(self) -> int:
        """Grows with each change that must be durable before a withdrawal is sent."""
        return self._version + self.outages.version


def held_id(kind: str, zone: str, key: RRsetKey, addresses: Iterable[str], episode: int) -> str:
    """Eight hexadecimal digits: one address more or another episode makes another id."""
    return digest_of((kind, zone, key.name, key.rtype, sorted(addresses), episode), 4).hex()


def return_id(lb: str, address: str) -> str:
    """The id of an address that waits to return."""
    return held_id("return", "", RRsetKey(lb, rtype_of(address)), [address], 0)


def is_approved(operator: OperatorState, id_: str, now: Now) -> bool:
    """Whether a person approved exactly this change, less than ten minutes ago."""
    approval = operator.approvals.get(id_)
    return approval is not None and abs(now.wall - approval.created_wall) < APPROVAL_S_MAX


class StartupGate:
    """Forbids writes after a start, and withdrawals after a long stall of our event loop, until a
    quorum of agents has reported a full round of checks (`safety.md` 3.2).

    ``closed``: why nothing is written. ``no_withdrawals``: why nothing is withdrawn. ``told``:
    either, with the number of agents heard. The first two do not change until they end, since plans
    depend on them.
    """

    def __init__(self) -> None:
        self._started_mono: float | None = None
        self._stalled_mono: float | None = None
        self._opened = False
        self.closed: str | None = "the configuration is not loaded yet"
        self.no_withdrawals: str | None = None
        self.told: str | None = self.closed

    def start(self, now: Now) -> None:
        """The process can listen; a reload does not start it anew."""
        if self._started_mono is None:
            self._started_mono = now.mono

    @property
    def waits(self) -> bool:
        """Whether a full round is awaited already. A further stall does not begin another one."""
        return self._stalled_mono is not None or not self._opened

    @property
    def waiting_since_mono(self) -> float | None:
        """When the wait for a full round began; None if the gate is open."""
        return self._stalled_mono if self._opened else self._started_mono

    def stalled(self, ended_mono: float) -> None:
        self._stalled_mono = ended_mono

    def refresh(self, agents: Agents, settings: Settings, now: Now) -> None:
        if self._started_mono is None:
            return
        heard = 0
        if self._stalled_mono is not None:
            heard = agents.rounds_since(self._stalled_mono)
            if heard >= settings.quorum:
                self._stalled_mono = None
                self.no_withdrawals = None
            else:
                what = "after a stall of our own loop nothing is withdrawn"
                self.no_withdrawals = _waiting(what, settings)
        if not self._opened:
            heard = agents.rounds_since(self._started_mono)
            self._opened = heard >= settings.quorum
            self.closed = None if self._opened else _waiting("nothing is written", settings)
        why = self.closed or self.no_withdrawals
        self.told = None if why is None else f"{why}; {heard} so far"


def _waiting(what: str, settings: Settings) -> str:
    return f"{what} before a full round from {settings.quorum} of {len(settings.agents)} agents"
