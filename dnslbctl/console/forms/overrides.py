"""Forms for the drain, force, pause, resume and sync commands. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from dnslbctl.console.forms.base import Field, Form, Judgement, Order, command, length_of, verb_line
from dnslbctl.console.forms.preview import WHY, Foretold, ends, say, warn
from dnslbctl.display_terms import said_of
from dnslbctl.output import Line, count, plain, until
from dnslbctl.pages.changes import difference
from dnslbctl.viewmodel import Key, Picture, Row

REASON = Field("reason", "reason", hint="INC-1234 disk swap")
LENGTH = Field("for", "duration", "2h", "30m, 2h, 1d, forever")
KINDS = (("force-down", "down: treat as failed"), ("force-up", "up: treat as healthy"))
_SHOWN_MAX = 5


@dataclass(frozen=True)
class OnEndpoint(Foretold):
    """The base of forms for a single endpoint, which may be removed while the form is open."""

    key: Key = ("", "")

    def present(self, picture: Picture) -> tuple[Line, ...]:
        """Describe the endpoint's current state, and any override that this one would replace."""
        lb, id_ = self.key
        if (row := picture.find(self.key)) is None:
            return ()
        tone = {"up": "ok", "down": "bad"}.get(row.state, "warn")
        state: Line = [
            (plain(id_), "bold"),
            (f" of {plain(lb)}, now ", ""),
            (row.state, tone),
            (f", {picture.dns_state(lb, row)}", ""),
        ]
        if row.override is None:
            return (state,)
        said = plain(said_of(row.override, picture.at))
        return state, [(said, "held"), ("; this replaces it", "")]


@dataclass(frozen=True)
class Drain(OnEndpoint):
    """The form that drains an endpoint, or optionally its whole `site`."""

    then: str = "the drain expires"
    site: str = ""

    def orders(self, values: Mapping[str, str]) -> Sequence[Order]:
        if values.get("which") == "site":
            return ({"kind": "drain", "subjects": [f"site:{self.site}"]},)
        lb, id_ = self.key
        return ({"kind": "drain", "subjects": [id_], "lb": lb},)


def drain(key: Key, row: Row) -> Drain:
    fields: tuple[Field, ...] = (REASON, LENGTH)
    if row.site:
        which = (("endpoint", "this endpoint"), ("site", f"all of site {plain(row.site)}"))
        fields = (*fields, Field("which", "scope", "endpoint", choices=which))
    return Drain("Drain", (), fields, "Drain", danger=True, key=key, site=row.site or "")


@dataclass(frozen=True)
class DrainSite(Foretold):
    then: str = "the drain expires"
    site: str = ""

    def orders(self, values: Mapping[str, str]) -> Sequence[Order]:
        return ({"kind": "drain", "subjects": [f"site:{self.site}"]},)


def drain_site(site: str) -> DrainSite:
    """Build the form that drains a whole site, opened from an alert about that site."""
    what: tuple[Line, ...] = ([(f"site {plain(site)}", "bold")],)
    return DrainSite("Drain", what, (REASON, LENGTH), "Drain", danger=True, site=site)


@dataclass(frozen=True)
class Force(OnEndpoint):
    then: str = "the override expires"

    def orders(self, values: Mapping[str, str]) -> Sequence[Order]:
        lb, id_ = self.key
        return ({"kind": values["kind"], "subjects": [id_], "lb": lb},)


def force(key: Key, row: Row) -> Force:
    first = "force-down" if row.state == "up" else "force-up"
    fields = (
        Field("kind", "state", first, choices=KINDS),
        REASON,
        Field("for", "duration", "1h", "30m, 2h, 1d, forever"),
    )
    return Force("Force", (), fields, "Force", danger=True, key=key)


class Pause(Form):
    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        scope, reason, length = values["scope"], values["reason"], length_of(values["for"])
        where = plain(scope) or "everything"
        so = [
            say(f"DNS updates stop for {where}; health checks continue"),
            warn("no failover while paused: failed endpoints STAY in DNS"),
        ]
        if waiting := [c for c in picture.changes if c["state"] in ("pending", "applying")]:
            so.append(say(f"{count(len(waiting), 'change')} currently in progress"))
        so += ends(length, picture, "the pause expires")
        subjects = [scope] if scope else []
        verb = verb_line("pause", *subjects, reason=reason, **{"for": length.text})
        request = command("pause", subjects, reason=reason, for_seconds=length.seconds)
        is_endless = length.seconds is None and not length.wrong
        lacks = length.wrong or ("" if reason else WHY)
        return Judgement(verb, request, tuple(so), lacks, needs_confirmation=is_endless)


def pause(scopes: tuple[tuple[str, str], ...]) -> Pause:
    fields = (
        Field("scope", "scope", "", choices=scopes, settled=len(scopes) == 1),
        Field("reason", "reason", hint="INC-1234 data centre move"),
        Field("for", "duration", "30m", "30m, 2h, 1d, forever"),
    )
    return Pause("Pause DNS updates", (), fields, "Pause", danger=True)


class Resume(Form):
    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        scope = values.get("scope", "*")
        pauses = picture.status["pauses"]
        subjects = [] if scope in ("*", "") else [scope]
        verb, request = verb_line("resume", *subjects), command("resume", subjects)
        if not any(scope in ("*", pause["scope"]) for pause in pauses):
            return Judgement(verb, request, forbids="DNS updates are no longer paused")
        if scope == "":
            return Judgement(verb, request, (say("this lifts all pauses"), *_to_write(picture)))
        return Judgement(verb, request, tuple(_to_write(picture)))


def _to_write(picture: Picture) -> list[Line]:
    """List the pending changes that resuming may write; some may have other reasons to wait."""
    waiting = [c for c in picture.changes if c["state"] == "pending"]
    if not waiting:
        return [say("no changes are pending")]
    lines = [say(f"{count(len(waiting), 'pending change')} may be applied immediately:")]
    lines += [
        say(f"  {plain(c['name'])} {c['type']} {plain(difference(c))}")
        for c in waiting[:_SHOWN_MAX]
    ]
    if (more := len(waiting) - _SHOWN_MAX) > 0:
        lines.append(say(f"  and {more} more"))
    return lines


def resume(picture: Picture) -> Resume:
    pauses = picture.status["pauses"]
    what: list[Line] = []
    for p in pauses[:_SHOWN_MAX]:
        ends = until(p["expires_at"], picture.at)
        scope = plain(p["scope"]) or "everything"
        what.append([(scope, "held"), (f" by {plain(p['by'])}, {ends}: {plain(p['reason'])}", "")])
    choices = tuple((p["scope"], p["scope"] or "everything") for p in pauses)
    fields = (Field("scope", "scope", "*", choices=(("*", "all pauses"), *choices)),)
    if len(pauses) == 1:
        fields = (Field("scope", "scope", choices[0][0], choices=choices),)
    return Resume("Resume DNS updates", tuple(what), fields, "Resume")


class Sync(Form):
    def judge(self, values: Mapping[str, str], picture: Picture) -> Judgement:
        zone = values["zone"]
        subjects = [zone] if zone else []
        so = [
            say(f"reads {plain(zone) or 'every zone'} from the provider now"),
            say("unexpected records are handled according to --drift"),
        ]
        return Judgement(verb_line("sync", *subjects), command("sync", subjects), tuple(so))


def sync(picture: Picture) -> Sync:
    zones = tuple((zone["name"], plain(zone["name"])) for zone in picture.status["zones"][:20])
    fields = (Field("zone", "zone", "", choices=(("", "all zones"), *zones)),)
    return Sync("Sync with the provider", (), fields, "Sync")
