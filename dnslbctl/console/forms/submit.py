"""Sends a form's requests, each exactly once, and collects the outcomes."""

from __future__ import annotations

import asyncio
from collections.abc import Hashable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from dnslbctl.client import Failed, Refused, Unreached
from dnslbctl.console.forms import membership

if TYPE_CHECKING:
    from dnslbctl.console.connection import DaemonConnection
    from dnslbctl.console.forms.base import FormEvaluation, FormRequest, RowRequest

AT_ONCE_MAX = 8
"""The maximum number of concurrent requests. Each blocks until its command has taken effect."""


class Outcome(NamedTuple):
    """The result of one request, as text for the user."""

    text: str
    is_good: bool = True
    about: Hashable = None
    """The key of the affected row, if the form applies to several rows."""


async def send(client: DaemonConnection, judgement: FormEvaluation) -> Sequence[Outcome]:
    """Send a form's requests, and return their outcomes.

    Raises `Failed` if nothing was applied. If the form has only one request and its reply is lost,
    this raises `Unreached`. If it has several, a lost reply is reported as a failed outcome.
    """
    if not judgement.parts:
        said = await _send(client, judgement.request, judgement.wait_s)
        return [Outcome(sentence) for sentence in said]
    slots = asyncio.Semaphore(AT_ONCE_MAX)

    async def send_part(part: RowRequest) -> Outcome | Failed:
        async with slots:
            try:
                said = await _send(client, part.request, judgement.wait_s)
            except Failed as error:
                return error
        return Outcome("; ".join(said), about=part.about)

    answers = await asyncio.gather(*map(send_part, judgement.parts))
    failed = [answer for answer in answers if isinstance(answer, Failed)]
    if len(failed) == len(answers) and not any(isinstance(one, Unreached) for one in failed):
        raise Refused("\n".join(dict.fromkeys(map(str, failed))))
    return [
        Outcome(f"{part.name}: {answer}", is_good=False, about=part.about)
        if isinstance(answer, Failed)
        else answer
        for part, answer in zip(judgement.parts, answers, strict=True)
    ]


async def _send(client: DaemonConnection, request: FormRequest, wait_s: float) -> Sequence[str]:
    reply = await client.post(request.target, request.body, wait_s=wait_s)
    if request.target == membership.TARGET:
        return [membership.describe_outcome(request.body, reply.value["values"])]
    return list(reply.value.get("sentences") or ["done"])
