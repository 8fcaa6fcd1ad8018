"""Derives the paths under which an application may run from what a website refers to. No I/O.

A referenced URL may change state or disappear with the next deployment, so only its leading path
segments are used, and only if they are plain words. The exception is the page's own scripts.
"""

import html
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from urllib.parse import urljoin, urlsplit

REFERENCES_MAX = 2000
_PREFIX_DEPTH_MAX = 3
_URL_ATTRIBUTE_PATTERN = re.compile(
    r"""\s(?:href|src|action|data-[\w-]{1,40})\s{0,9}=\s{0,9}["']?([^\s"'<>]{1,200})""",
    re.IGNORECASE,
)
_REFRESH_RE = re.compile(r"""\d;\s{0,9}url=['"]?([^\s"'<>]{1,200})""", re.IGNORECASE)
# A string literal that starts like a URL, perhaps after a variable such as `${base}`.
_URL_RE = re.compile(
    r"""["'`](?:\$\{[^}]{0,60}\})?"""
    r"""((?:https?://[\w.:-]{1,260})?/[\w.~/-]{1,200}|(?:\./)?api/[\w./-]{0,200})["'`?$]"""
)
_SOURCE_FILE_PATTERN = re.compile(r".*(\.m?js|\.webmanifest|(manifest|config|env|settings)\.json)")
_LIBRARY_RE = re.compile("vendor|polyfill|runtime|jquery|bootstrap")
_PLAIN_SEGMENT_PATTERN = re.compile(r"(?=.{1,24}\Z)(-|[_.]?[A-Za-z][A-Za-z_-]*[0-9]{0,2})")
_ACTION_WORD_PATTERN = re.compile(
    r"(log|sign)[_-]?(out|off)|delet|remov|destroy|purge|flush|clear|reset|revoke|subscribe|cancel"
    r"|restart|reboot|reload|shutdown|install|upgrade|update|migrat|cron|trigger|hook|token|confirm"
    r"|activat|approve|toggle|enable|disable|create|submit|deploy"
    r"|(?<![a-z])(stop|start|quit|kill|run|send|add|new|set|vote|like|sync|drop|exec)(?![a-z])",
    re.IGNORECASE,
)
_API_SEGMENT_PATTERN = re.compile(
    r"/_?(api|v[0-9]+|rest|graphql|rpc|backend|server|apps?|auth)\b", re.IGNORECASE
)


def same_origin_path(reference: str, host: str, base_path: str = "/") -> str | None:
    """Return the path of a reference on the page at ``base_path``.

    Returns None if it leads away from ``host``, which may include a port.
    """
    try:
        site_url = urlsplit(f"http://{host}")
        url = urlsplit(urljoin(f"http://{host}{base_path}", reference))
        origin_ports = (site_url.port,) if site_url.port not in (None, 80, 443) else (None, 80, 443)
        is_same_origin = url.hostname == site_url.hostname and url.port in origin_ports
    except ValueError:
        return None
    path = url.path or "/"
    is_valid_url = url.scheme in ("http", "https") and re.fullmatch(r"/[\x21-\x7e]{0,200}", path)
    return path if is_same_origin and is_valid_url else None


def referenced_paths(body: bytes, host: str, base_path: str) -> list[str]:
    """Return the paths on ``host`` that a page, script or manifest refers to."""
    text = body.decode(errors="replace").replace("\\/", "/")
    references = [*_REFRESH_RE.findall(text), *_URL_RE.findall(text)]
    if text.lstrip("\ufeff \t\r\n").startswith("<"):
        references = [*map(html.unescape, _URL_ATTRIBUTE_PATTERN.findall(text)), *references]
    unique_refs = list(dict.fromkeys(references))[:REFERENCES_MAX]
    return list(filter(None, (same_origin_path(ref, host, base_path) for ref in unique_refs)))


def source_files(paths: Iterable[str]) -> list[str]:
    """Return the scripts and manifests among ``paths``, with third-party libraries last."""
    files = [path for path in dict.fromkeys(paths) if _SOURCE_FILE_PATTERN.fullmatch(path)]
    return sorted(filter(is_read_only, files), key=lambda path: bool(_LIBRARY_RE.search(path)))


def is_read_only(path: str) -> bool:
    """Return whether ``path`` has no word that suggests an action, such as logout or delete."""
    return _ACTION_WORD_PATTERN.search(path) is None


def is_safe_prefix(path: str) -> bool:
    """Return whether a path from a web server's configuration is neither a script nor an action."""
    return is_read_only(path) and "." not in path.rpartition("/")[2]


def _safe_prefixes(path: str) -> Iterator[str]:
    """Yield the prefixes of ``path`` that are safe to request, the shortest first.

    A prefix ends before any segment that is not a plain word or that suggests an action.
    """
    segments = path.split("/")[1:]
    prefix = "/"
    for depth, segment in enumerate(segments[:_PREFIX_DEPTH_MAX], 1):
        if not _PLAIN_SEGMENT_PATTERN.fullmatch(segment) or not is_read_only(segment):
            return
        is_last_segment = depth == len(segments)
        # Leave out the last segment of a nested path, because it names a single resource or
        # operation. Keep it if it looks like the root of an API.
        if is_last_segment and depth > 1 and not _API_SEGMENT_PATTERN.fullmatch(f"/{segment}"):
            return
        prefix += segment if is_last_segment else f"{segment}/"
        yield prefix


def api_prefixes(paths: Iterable[str]) -> list[str]:
    """Return the prefixes of ``paths`` that look like an API, the shortest and commonest first."""
    counts = Counter(prefix for path in paths for prefix in _safe_prefixes(path))
    prefixes = filter(_API_SEGMENT_PATTERN.search, counts)
    return sorted(prefixes, key=lambda prefix: (prefix.rstrip("/").count("/"), -counts[prefix]))
