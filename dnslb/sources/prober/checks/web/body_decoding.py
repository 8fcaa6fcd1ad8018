"""Decodes the compression and character set of a response body. No I/O."""

import re
import zlib

_WBITS_BY_ENCODING = {"gzip": (31,), "x-gzip": (31,), "deflate": (15, -15)}
"""zlib's container formats by Content-Encoding. Some servers send deflate without its header."""
_CHARSET_RE = re.compile(r"""charset\s*=\s*["']?([\w-]+)""", re.IGNORECASE)
# Only these charsets are decoded. The server chooses the charset, and some of Python's other codecs
# take quadratic time.
_WEB_CHARSET_RE = re.compile(
    r"iso-8859-[0-9]{1,2}|windows-125[0-8]|koi8-[ru]|shift[_-]jis|euc-(jp|kr)|iso-2022-jp"
    r"|gbk|gb18030|big5|utf-16([lb]e)?"
)
_CHARSET_ALIASES = {
    "iso-8859-1": "windows-1252",
    "latin1": "windows-1252",
    "us-ascii": "windows-1252",
    "gb2312": "gbk",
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
    """Convert a body from the charset of its Content-Type. Any other body counts as UTF-8."""
    match = _CHARSET_RE.search(content_type)
    label = match[1].lower() if match else ""
    charset = _CHARSET_ALIASES.get(label, label)
    if not _WEB_CHARSET_RE.fullmatch(charset):
        return body
    try:
        return body.decode(charset, "replace").encode()
    except LookupError:  # Some names, such as iso-8859-12, match but do not exist.
        return body
