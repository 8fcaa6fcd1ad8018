"""Forms about what a person ordered on an endpoint or a site: end it, or prolong a drain.

Pure. The daemon keeps one order on each endpoint and on each site, so that a second drain takes the
place of the first.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslbctl.console.forms.base import (
    Field,
    Form,
    Judgement,
    Order,
    command,
    length_of,
    verb_line,
)
from dnslbctl.console.forms.preview import WHY, Foretold, ends, say, warn
from dnslbctl.display_terms import said_of
from dnslbctl.output import Line, clock, plain
from dnslbctl.viewmodel import Key, Picture

PROLONGED = frozenset({"for", "reason"})
"""Fields that only a drain that goes on needs."""


@dataclass(frozen=True)
class Clear(Foretold):
    """``subject``: an endpoint of ``lb``, or a whole site."""

    subject: str = ""
    lb: str | None = None

    def orders(self, values: Mapping[str, str]) -> Sequence[Order]:
        order: Order = {"kind": "clear", "subjects": [self.subject]}
        return (order if self.lb is None else {**order, "lb": self.lb},)

    def word(self, values: Mapping[str, str], done: Sequence[Order], picture: Picture) -> str:
        return self.subject


def clear(key: Key, override: messages.EndpointOverride, at: str) -> Form:
    what = _what(key, override, at)
    if site := override.get("site"):
        return Clear("Clear", what, (), "Clear", subject=f"site:{site}")
    return Clear("Clear", what, (), "Clear", subject=key[1], lb=key[0])


def _what(key: Key, override: messages.EndpointOverride, at: str) -> tuple[Line, Line]:
    reason = f": {plain(override['reason'])}"
    order: Line = [(plain(said_of(override, at)), "held"), (reason, "")]
    if site := override.get("site"):
        return [(f"site {plain(site)}", "bold")], order
    return [(plain(key[1]), "bold"), (f" of {plain(key[0])}", "")], order


@dataclass(frozen=True)
class Drained(Form):
    """Of the endpoint or site ``subject``, see `find_drain`. ``ending``: the form that ends it."""

    subject: str = ""
    lb: str | None = None
    ending: Form | None = None

    def orders(self, values: Mapping[str, str]) -> Sequence[Order]:
        """That it goes on changes nothing."""
        if self.ending is None or values["act"] != "clear":
            return ()
        return self.ending.orders({})

    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        if self.ending is not None and values["act"] == "clear":
            return replace(self.ending.judge({}, picture), unused=PROLONGED)
        subject, lb = self.subject, self.lb
        reason, length = values["reason"], length_of(values["for"])
        verb = verb_line("drain", subject, lb=lb, reason=reason, **{"for": length.text})
        request = command("drain", [subject], lb=lb, reason=reason, for_seconds=length.seconds)
        known = find_drain(picture, subject, lb)
        if known is None:
            forbids = "it is not drained any more: close this form, and d drains it anew"
            return Judgement(verb, request, forbids=forbids)
        so = ends(length, picture, "it returns")
        if (end := known["expires_at"]) is None:
            so.append(say("without this it stays out until somebody puts it back"))
        else:
            so.append(say(f"without this it returns at {clock(end, picture.at)}"))
            if length.seconds is not None and picture.now_s() + length.seconds < from_time(end):
                so.append(warn("that is sooner: the time counts from now, not from the old end"))
        return Judgement(verb, request, tuple(so), length.wrong or ("" if reason else WHY))


def find_drain(picture: Picture, subject: str, lb: str | None) -> messages.StandingOrder | None:
    """The drain of this endpoint or site. ``lb`` None: that of the site in all load balancers."""
    return next(
        (
            order
            for order in picture.orders
            if (order["kind"], order["subject"], order["lb"]) == ("drain", subject, lb)
        ),
        None,
    )


def drained(key: Key, override: messages.EndpointOverride, picture: Picture) -> Form:
    """To put it back, or to keep it out for longer."""
    site = override.get("site")
    subject = f"site:{site}" if site else key[1]
    order = find_drain(picture, subject, key[0]) or find_drain(picture, subject, None)
    ending = clear(key, override, picture.at)
    if order is None:  # the next event brings the orders
        return ending
    acts = (("clear", "put it back"), ("drain", "prolong the drain"))
    fields = (
        Field("act", "what", "clear", choices=acts),
        Field("for", "for", "2h", "from now on: 30m, 2h, 1d, forever"),
        Field("reason", "why", override["reason"]),
    )
    return Drained("Drained", ending.what, fields, subject=subject, lb=order["lb"], ending=ending)
