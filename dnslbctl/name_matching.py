"""What people mean by a part of a name, or by an address; pure."""

from __future__ import annotations

from collections.abc import Iterable

from dnslbctl.errors import Refused

LISTED_MAX = 20


def is_endpoint(text: str) -> bool:
    """Whether it is an address, a URL or a site: no name has a colon, or ends in a number."""
    return ":" in text or text.strip("[]").rpartition(".")[2].isdecimal()


def name_meant(text: str, names: Iterable[str]) -> str | None:
    """The only name that begins with the label ``text``, or else that has it anywhere; None if
    there is none. Raises `Refused` if there are several; one name at several providers is one."""
    text = text.casefold().rstrip(".")
    every = sorted(set(names))
    found = [name for name in every if name.startswith(f"{text}.")]
    found = found or [name for name in every if text in name]
    if len(found) > 1 and len(plain := {name.partition("@")[0] for name in found}) == 1:
        return plain.pop()
    if len(found) > 1:
        raise Refused(f"{text} can be {listed(found)}")
    return found[0] if found else None


def listed(names: list[str]) -> str:
    """A line for each."""
    lines = "".join(f"\n  {name}" for name in names[:LISTED_MAX])
    more = len(names) - LISTED_MAX
    return f"one of {len(names)} names:{lines}" + (f"\n  and {more} more" if more > 0 else "")
