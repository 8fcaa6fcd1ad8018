"""Sends a form's requests, each exactly once, and collects the outcomes."""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from dnslb.api.text import and_more
from dnslbctl.client import Failed, Refused, Unreached
from dnslbctl.console.forms import membership
lazy from dnslbctl.console.connection import DaemonConnection
lazy from dnslbctl.console.forms.base import FormEvaluation, FormRequest, RowRequest

PARALLEL_REQUESTS_MAX = 8
"""The maximum number of concurrent requests. Each blocks until its command has taken effect."""
_SENTENCES_MAX = 3
"""How many sentences to show from each of several replies."""


class Outcome(NamedTuple):
    """The result of one request, as text for the user."""

    text: str
    is_success: bool = True


async def send(connection: DaemonConnection, evaluation: FormEvaluation) -> Sequence[Outcome]:
    """Send a form's requests, and return their outcomes.

    Raises `Failed` if nothing was applied. If the form has only one request and its reply is lost,
    this raises `Unreached`. If it has several, a lost reply is reported as a failed outcome.
    """
    if not evaluation.parts:
        reply_texts = await _send(connection, evaluation.request, evaluation.wait_s)
        return [Outcome(text) for text in reply_texts]
    semaphore = asyncio.Semaphore(PARALLEL_REQUESTS_MAX)

    async def send_row_request(row_request: RowRequest) -> Outcome | Failed:
        async with semaphore:
            try:
                reply_texts = await _send(connection, row_request.request, evaluation.wait_s)
            except Failed as error:
                return error
        omitted_note = and_more(len(reply_texts) - _SENTENCES_MAX, " (", ")")
        text = "; ".join(reply_texts[:_SENTENCES_MAX]) + omitted_note
        return Outcome(text)

    results = await asyncio.gather(*map(send_row_request, evaluation.parts))
    failures = [result for result in results if isinstance(result, Failed)]
    if len(failures) == len(results) and not any(isinstance(err, Unreached) for err in failures):
        raise Refused("\n".join(dict.fromkeys(map(str, failures))))
    return [
        Outcome(f"{row_request.name}: {result}", is_success=False)
        if isinstance(result, Failed)
        else result
        for row_request, result in zip(evaluation.parts, results, strict=True)
    ]


async def _send(connection: DaemonConnection, request: FormRequest, wait_s: float) -> Sequence[str]:
    reply = await connection.post(request.target, request.body, wait_s=wait_s)
    if request.target == membership.RAFT_PATH:
        return [membership.describe_outcome(request.body, reply.value["values"])]
    return list(reply.value.get("sentences") or ["done"])
