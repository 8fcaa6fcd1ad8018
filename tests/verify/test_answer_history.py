"""An answer may be cached for its TTL from when its server was seen to return another."""

import trio
from trio.testing import MockClock

from dnslb.model.caches import SPARE_ENTRIES_MAX
from dnslb.verify.answer_history import FORGET_AFTER_S, AnswerHistory
from dnslb.verify.dns_query import Question, Records
from tests.fake_clock import FakeClock
from tests.verify.harness import NO_RESPONSE, NS1, NS2

QUESTION = Question("www.example.org", "A")
IP_A = "192.0.2.101"
IP_B = "192.0.2.102"


def expiries(history: AnswerHistory) -> dict[str, float]:
    answers = history.former_answers(QUESTION).items()
    return {address: answer.cached_until_boot for address, answer in answers}


async def test_each_server_keeps_its_answer_until_it_gives_another(
    autojump_clock: MockClock,
) -> None:
    history = AnswerHistory(FakeClock(boot_at=0.0))
    for server in (NS1, NS2):
        history.record(server, QUESTION, Records((IP_A, IP_B), 60))
    await trio.sleep(10)
    history.record(NS1, QUESTION, Records((IP_B,), 60))
    history.record(NS2, QUESTION, NO_RESPONSE)
    assert expiries(history) == {IP_A: 70}
    await trio.sleep(10)
    history.retain_servers(QUESTION, [NS1])
    assert expiries(history) == {IP_A: 80, IP_B: 80}


async def test_longer_ttl_outlasts_the_withdrawal_of_a_later_answer(
    autojump_clock: MockClock,
) -> None:
    history = AnswerHistory(FakeClock(boot_at=0.0))
    for answer in (Records((IP_A,), 3600), Records((IP_A,), 60), Records()):
        history.record(NS1, QUESTION, answer)
        await trio.sleep(10)
    assert expiries(history) == {IP_A: 3610}
    await trio.sleep(2 * FORGET_AFTER_S)
    history.prune(lambda name: True)
    assert not expiries(history)


async def test_pruning_keeps_cacheable_answers_and_the_last_one_of_a_managed_name(
    autojump_clock: MockClock,
) -> None:
    history = AnswerHistory(FakeClock(boot_at=0.0))
    others = [Question(f"n{index}.example.org", "A") for index in range(2 * SPARE_ENTRIES_MAX)]
    for question in (QUESTION, *others):
        history.record(NS1, question, Records((IP_A,), 3600 if question is others[0] else 1))
        history.record(NS1, question, Records((IP_B,), 1))
        await trio.sleep(2)
    assert history.needs_pruning
    history.prune(lambda name: name == QUESTION.name)
    assert expiries(history) == {IP_A: 1}
    assert [*filter(history.former_answers, others)] == [others[0], *others[-SPARE_ENTRIES_MAX:]]
