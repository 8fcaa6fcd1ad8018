"""One entry of the reference, and its rendering from Markdown to text for a terminal."""

import posixpath
import re
from typing import NamedTuple

from dnslb.config.help_page_format import wrap_help_text

_LINK_RE = re.compile(r"\[([^\]]+)\]\(([^)]+)\)")
_CODE_RE = re.compile(r"`[^`]+`")
_INDENT = "  "


class Topic(NamedTuple):
    """The reference text for one alert kind or one setting."""

    names: tuple[str, ...]
    """What selects it, in lower case. Shell completion offers the first."""
    summary: str
    """A few words for shell completion."""
    heading: str
    meaning: str
    """In Markdown, like the texts of ``details``."""
    details: dict[str, str]
    """Further texts, by label. Empty ones are not shown."""
    location: str
    """Its page and anchor, relative to the manual's directory."""


def render_topic(topic: Topic, manual_dir: str) -> str:
    """Return a topic as wrapped text, followed by the paths of the pages that it links to."""
    texts = [topic.meaning, *(f"{label}: {text}" for label, text in topic.details.items() if text)]
    lines = [topic.heading]
    for paragraph in filter(None, "\n".join(texts).splitlines()):
        lines += _wrap(_LINK_RE.sub(r"\1", paragraph).replace("**", ""))
    targets = (target for text in texts for _, target in _LINK_RE.findall(text))
    locations = [topic.location, *(_resolve(target, topic.location) for target in targets)]
    lines += (f"{_INDENT}See {manual_dir}/{location}" for location in dict.fromkeys(locations))
    return "\n".join(lines)


def _wrap(text: str) -> list[str]:
    # No-break spaces keep each command on one line, so that it can be copied.
    text = _CODE_RE.sub(lambda code: code[0].replace(" ", "\xa0"), text)
    return [line.replace("\xa0", " ") for line in wrap_help_text(text, _INDENT, _INDENT * 2)]


def _resolve(target: str, location: str) -> str:
    """Return the target of a link at ``location``, relative to the manual's directory."""
    page = location.partition("#")[0]
    if target.startswith("#"):
        return page + target
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), target))
