"""What the sentences of dnslb are about, in fields. No other module reads them.

The daemon says it in its JSON, so that its sentences may change. For a daemon that does not say it
(up to 0.2.0) the console finds it out itself.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dnslb.api import messages

JOINING = frozenset({"raft-waiting", "raft-removed", "raft-address"})
"""Kinds whose next step ends with the command for another member."""
_SILENT_SERVER = re.compile(r"server (\S+:\d+) (?:cannot be reached|gave no answer)")
_APPROVE, _CONTROL = "dnslbctl approve ", "dnslbctl "


def about(
    kind: str, subject: str, sentence: str, step: str, names: Container[str]
) -> messages.About:
    """``step``: what to do next. ``names``: those of all load balancers."""
    found: messages.About = {}
    if held := step.partition(_APPROVE)[2].partition(",")[0].split():
        found["held"] = held
    # The subject may be an RRset, too.
    if concerned := _names_in([subject.partition(" ")[0], *step.split()], names):
        found["name"] = concerned[0]
    if kind == "outage" and (told := _names_in(sentence.split(), names)):
        found["names"] = told
    if silent := _SILENT_SERVER.search(sentence):
        found["server"] = silent[1]
    if kind in JOINING and _CONTROL in step:
        found["command"] = _CONTROL + step.rpartition(_CONTROL)[2]
    return found


def not_serving(unasked: Iterable[str]) -> list[str]:
    """Of the name servers that are not asked, those that answer, and do not serve the zone. The
    others cannot be reached from here, and may well serve people."""
    return [said for said in unasked if " answers " in said]


def _names_in(words: Iterable[str], names: Container[str]) -> list[str]:
    bare = (word.rstrip(",:;.") for word in words)
    return [*dict.fromkeys(word for word in bare if word in names)]
