"""Recognizes an error or maintenance page by its heading. No I/O.

With status 200, such a page has the same headers as a website that was converted to files, so only
its words tell them apart. The heading is the title and the first ``h1``, or the start of a page
without an ``h1``. The rest is ignored, because menus and articles may mention anything.
"""

import html
import re

from dnslb.model.checks.response_origin import title_of

_SEARCHED_BYTES_MAX = 16 * 1024
_HEADING_CHARS_MAX = 200
_FIRST_HEADING_RE = re.compile(rb"<h1[^<>]*>(.{1,500}?)</h1>", re.IGNORECASE | re.DOTALL)
_MENU_OR_CODE_RE = re.compile(rb"<(?:a|nav|script|noscript|style)\b", re.IGNORECASE)
_TAG_RE = re.compile(r"<[^<>]*>")
_FAILURE_WORDS = (
    r"\berror\b|\b50[0-4]\b|maintenance|unavailable|\bsorry\b|went wrong|\bis down\b",
    r"\bback (?:soon|shortly)\b|\bright back\b|\btemporarily\b|bad gateway|gateway time",
    r"\bfehler\b|wartung|nicht (?:erreichbar|verfügbar)",
    r"\berreur\b|indispon[ií][bv]|no disponible|\berro\b|\berrore\b",
    r"mantenimiento|manutenção|manutenzione|onderhoud",
    r"ошибка|недоступ|технические работы|维护|維護|错误|メンテナンス|エラー|점검",
)
_FAILURE_WORD_RE = re.compile("|".join(_FAILURE_WORDS))


def failure_words_of(page: bytes) -> set[str]:
    """Return the words of the heading that suggest a failure. A working page may have some too."""
    text = html.unescape(_TAG_RE.sub(" ", _heading_of(page).decode(errors="replace")))
    words = " ".join(text.casefold().split())
    return set(_FAILURE_WORD_RE.findall(words[:_HEADING_CHARS_MAX]))


def _heading_of(page: bytes) -> bytes:
    start = page[:_SEARCHED_BYTES_MAX]
    match = _FIRST_HEADING_RE.search(start)
    return title_of(start) + b" " + (match[1] if match else _MENU_OR_CODE_RE.split(start)[0])
