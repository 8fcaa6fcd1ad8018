"""Decodes the compression and character set of a response body, as a browser would. No I/O."""

from __future__ import annotations

import codecs
import re
import zlib

_WBITS_BY_ENCODING = {"gzip": (31,), "x-gzip": (31,), "deflate": (15, -15)}
"""zlib's container formats by Content-Encoding. Some servers send deflate without its header."""
_CHARSET_RE = re.compile(r"""charset\s*=\s*["']?([\w-]+)""", re.IGNORECASE)
_META_TAG_RE = re.compile(r"<meta\s[^>]*", re.IGNORECASE)
_META_BYTES_MAX = 1024
# Only these charsets are decoded. The server chooses the charset, and some of Python's other codecs
# take quadratic time.
_WEB_CHARSET_RE = re.compile(
    r"iso-8859-[0-9]{1,2}|windows-125[0-8]|koi8-[ru]|shift[_-]jis|euc-(jp|kr)|iso-2022-jp"
    r"|gbk|gb18030|big5|utf-16[lb]e"
)
_CHARSET_ALIASES = {
    "iso-8859-1": "windows-1252",
    "latin1": "windows-1252",
    "us-ascii": "windows-1252",
    "gb2312": "gbk",
    "utf-16": "utf-16le",
}
"""Labels that browsers read as another character set (WHATWG Encoding Standard, 4.2)."""


def decompress(body: bytes, encoding: str, bytes_max: int) -> bytes:
    """Return at most ``bytes_max`` bytes of a possibly truncated body, decompressed.

    A body is returned unchanged if its encoding is unsupported or not what the header claims.
    """
    for wbits in _WBITS_BY_ENCODING.get(encoding.lower(), ()):
        try:
            return zlib.decompressobj(wbits).decompress(body, bytes_max) or body
        except zlib.error:
            continue
    return body


def to_utf8(body: bytes, content_type: str) -> bytes:
    """Convert a body to UTF-8 from the character set in its BOM, Content-Type or meta element.

    A body that already is UTF-8 is kept whatever it declares, because servers often add a wrong
    default character set.
    """
    if body.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return body.decode("utf-16", "replace").encode()
    if _is_utf8(body):
        return body
    meta_tags = _META_TAG_RE.findall(body[:_META_BYTES_MAX].decode("latin-1"))
    match = _CHARSET_RE.search(" ".join((content_type, *meta_tags)))
    label = match[1].lower() if match else ""
    charset = _CHARSET_ALIASES.get(label, label)
    if not _WEB_CHARSET_RE.fullmatch(charset):
        return body
    try:
        return body.decode(charset, "replace").encode()
    except LookupError:  # Some names, such as iso-8859-12, match but do not exist.
        return body


def _is_utf8(body: bytes) -> bool:
    # UTF-16 and ISO-2022-JP can be valid UTF-8 too, but they contain NUL or ESC.
    if b"\0" in body or b"\x1b" in body:
        return False
    try:
        body.decode()
    except UnicodeDecodeError as error:
        # The size limit may have cut the last character in half. Accept such a body as UTF-8 only
        # if it has a complete non-ASCII character before the cut.
        return error.end == len(body) and not body[: error.start].isascii()
    return True
