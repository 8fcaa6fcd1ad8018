"""Fails any test in which an alert's text has a Python repr or a misspelt command."""

import re
import sys
from collections.abc import Iterator
from functools import lru_cache
from typing import Any

import pytest

from dnslb.model.views.status import StatusAlert

_ALERTING_MODULES = ("dnslb.decide", "dnslb.daemon", "dnslb.election", "dnslb.providers")
_TEXT_DEFECT_PATTERN = re.compile(
    r"""
    \ object\ at\ 0x | <class\ ' | <\w+\.\w+:\        # objects, classes and enum members
    | \b[A-Z]\w+\((\w+=|['"])                         # Name(field=...) and Error('...')
    | [(\[{]'[^']*'(,\ '|,\)|:\ '|[\]}])              # tuples, lists, sets and dicts of strings
    | (?<![\w'])b'[^']*' | \[Errno\ -?\d              # bytes and str(OSError)
    | dnslbctl\ raft\ [a-z]+_[a-z]+                   # the manual spells these with dashes
    """,
    re.VERBOSE,
)


@lru_cache(maxsize=4096)
def find_text_defect(text: str) -> str | None:
    """Return the first part of ``text`` that is not meant for an operator, or None."""
    match = _TEXT_DEFECT_PATTERN.search(text)
    return None if match is None else match[0]


@pytest.fixture(autouse=True, scope="session")
def _flawed_alerts() -> Iterator[set[str]]:
    """Collect the flawed texts of the alerts that dnslb's code creates in this process."""
    flawed_texts: set[str] = set()
    original_new = StatusAlert.__new__

    def checking_new(cls: type[StatusAlert], *args: Any, **kwargs: Any) -> StatusAlert:
        alert = original_new(cls, *args, **kwargs)
        if find_text_defect(alert.sentence) or find_text_defect(alert.next):
            # Alerts that a test writes itself, or that come from a journal, are inputs.
            caller_frame = sys._getframe(1)
            if caller_frame.f_code.co_name == "new":
                caller_frame = sys._getframe(2)
            if caller_frame.f_globals["__name__"].startswith(_ALERTING_MODULES):
                flawed_texts.add(f"{alert.kind}: {alert.sentence}; next: {alert.next}")
        return alert

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StatusAlert, "__new__", checking_new)
        yield flawed_texts


@pytest.fixture(autouse=True)
def _readable_alerts(_flawed_alerts: set[str]) -> Iterator[None]:
    _flawed_alerts.clear()
    yield
    assert not _flawed_alerts, _flawed_alerts
