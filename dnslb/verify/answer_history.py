"""Remembers what each name server last returned, to tell how long resolvers may cache it.

A server may have returned an answer until the moment at which it was seen to return another, so the
TTL counts from then.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from dnslb.model.caches import SPARE_ENTRIES_MAX, drop_oldest_unused
from dnslb.model.dns.served_answers import FormerAnswer
from dnslb.net.clock import Clock
from dnslb.verify.dns_query import Answer, NameServer, Question, Records

FORGET_AFTER_S = 86400.0
"""How long an RRset that is no longer queried, and an expired answer, survive `prune`."""


@dataclass(slots=True)
class _RRsetHistory:
    queried_boot: float
    latest: tuple[tuple[NameServer, Records], ...] = ()
    """The last answer of each server, unless it had no records."""


class AnswerHistory:
    """The answers to the verifier's queries of one provider's name servers."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._history_by_question: dict[Question, _RRsetHistory] = {}
        self._former_by_question: dict[Question, dict[str, FormerAnswer]] = {}
        self._addition_count = 0
        """The number of RRsets and former answers that were added since the last `prune`."""

    @property
    def needs_pruning(self) -> bool:
        """Whether enough was added to justify a pass over everything."""
        return self._addition_count > len(self._history_by_question) // 4

    def record(self, server: NameServer, question: Question, answer: Answer) -> None:
        """Record a server's answer. A failed query says nothing about what clients get."""
        history = self._history_by_question.get(question)
        if not isinstance(answer, Records) or not (answer.values or history):
            return
        now_boot = self._clock.now().boot
        self._addition_count += history is None
        latest = dict(history.latest if history else ())
        if (previous := latest.pop(server, None)) is not None:
            kept_addresses = answer.values if answer.ttl >= previous.ttl else ()
            self._retire(question, previous, kept_addresses)
        if answer.values:
            # Most servers agree, and then share one object.
            latest[server] = next((known for known in latest.values() if known == answer), answer)
        self._history_by_question[question] = _RRsetHistory(now_boot, tuple(latest.items()))

    def retain_servers(self, question: Question, servers: Collection[NameServer]) -> None:
        """Let the answers of all other servers expire, because those no longer serve the zone."""
        if (history := self._history_by_question.get(question)) is None:
            return
        for server, answer in history.latest:
            if server not in servers:
                self._retire(question, answer, ())
        history.latest = tuple(pair for pair in history.latest if pair[0] in servers)

    def former_answers(self, question: Question) -> Mapping[str, FormerAnswer]:
        """Return, by address, the answers that the servers have replaced."""
        return dict(self._former_by_question.get(question, {}))

    def _retire(self, question: Question, answer: Records, kept_addresses: Collection[str]) -> None:
        now_boot = self._clock.now().boot
        for address in set(answer.values).difference(kept_addresses):
            former_by_address = self._former_by_question.setdefault(question, {})
            former = FormerAnswer(answer.ttl, now_boot + answer.ttl)
            earlier = former_by_address.get(address)
            self._addition_count += earlier is None
            if earlier is None or earlier.cached_until_boot < former.cached_until_boot:
                former_by_address[address] = former

    def prune(self, is_managed: Callable[[str], bool]) -> None:
        """Forget all but the most recent of the unmanaged names and of the expired answers.

        An answer that resolvers may still cache is always kept, and so is the last one at each
        managed name, because it may be the only evidence of a TTL.
        """
        now_boot = self._clock.now().boot
        self._addition_count = 0
        cutoff_boot = now_boot - FORGET_AFTER_S
        histories = sorted(self._history_by_question.items(), key=lambda item: item[1].queried_boot)
        self._history_by_question = {q: h for q, h in histories if h.queried_boot > cutoff_boot}
        managed = {question for question in self._history_by_question if is_managed(question.name)}
        drop_oldest_unused(self._history_by_question, managed)
        expired = sorted(
            (former.cached_until_boot, question, address)
            for question, answers in self._former_by_question.items()
            for address, former in answers.items()
            if former.cached_until_boot < now_boot
        )
        for index, (until_boot, question, address) in enumerate(expired):
            answers = self._former_by_question[question]
            is_last = len(answers) == 1 and question in managed
            is_surplus = index < len(expired) - SPARE_ENTRIES_MAX and not is_last
            if is_surplus or until_boot <= cutoff_boot:
                del answers[address]
                if not answers:
                    del self._former_by_question[question]
