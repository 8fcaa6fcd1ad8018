"""The frame that both pages share: one document with its style and script, which loads nothing.

The script in page.js depends on the ids and the ``data-`` attributes that this package renders.
"""

from base64 import b64encode
from hashlib import sha256
from importlib.resources import files
from urllib.parse import quote

import htpy as h
from markupsafe import Markup

from dnslb.api.codec import to_time
from dnslbctl.render.headline import Headline
from dnslbctl.text.output import Span, sanitize

_STYLE = (files(__package__) / "page.css").read_text(encoding="utf-8")
_SCRIPT = (files(__package__) / "page.js").read_text(encoding="utf-8")
_ICON = (
    '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16" fill="#64748b">'
    '<path d="M1 6h4v9H1zM6 1h4v14H6zM11 6h4v9h-4z"/></svg>'
)
_SYMBOL_BY_TONE = {"ok": "✓", "bad": "✗", "warn": "!", "held": "‖", "maintenance": "‖"}
STALE_LABEL = "STALE"
GENERATOR_TAG = str(h.meta(name="generator", content="dnslbctl web"))


def _hash_source(text: str) -> str:
    return f"'sha256-{b64encode(sha256(text.encode()).digest()).decode()}'"


CONTENT_SECURITY_POLICY = "; ".join(
    (
        "default-src 'none'",
        f"script-src {_hash_source(_SCRIPT)}",
        f"style-src {_hash_source(_STYLE)}",
        "style-src-attr 'unsafe-inline'",  # The uptime bars are drawn by their style attributes.
        "img-src data:",
        "connect-src 'self'",
        "base-uri 'none'",
        "form-action 'none'",
    )
)


def document(
    site_name: str,
    headline: Headline | None,
    content: h.Node,
    *,
    updated_s: float | None,
    refresh_s: int,
    stale_detail: str,
    subtitle: str = "",
    below_headline: h.Node = None,
) -> str:
    """Return a whole page, which is stale if it has no ``headline``.

    The script also marks it as stale once ``updated_s`` is too long ago. In both cases,
    ``stale_detail`` says what happened.
    """
    updated = "" if updated_s is None else utc_text(updated_s)
    head = h.head[
        h.meta(charset="utf-8"),
        Markup(GENERATOR_TAG),
        h.meta(name="viewport", content="width=device-width, initial-scale=1"),
        h.meta(id="policy", http_equiv="Content-Security-Policy", content=CONTENT_SECURITY_POLICY),
        h.title[f"{headline.label if headline else STALE_LABEL} · {site_name}"],
        h.link(rel="icon", href=f"data:image/svg+xml,{quote(_ICON)}"),
        h.noscript[h.meta(http_equiv="refresh", content="60")],
        h.style[Markup(_STYLE)],
    ]
    stale_banner = h.div("#stale", role="alert")[
        h.strong[STALE_LABEL],
        h.span[updated and f"Showing data from {updated}. ", sanitize(stale_detail)],
    ]
    page = h.div(
        "#page",
        class_={"stale": headline is None},
        data_updated=round(updated_s or 0),
        data_refresh=refresh_s,
        data_stale_title=f"{STALE_LABEL} · {site_name}",
    )[
        stale_banner,
        h.header("#top")[
            h.h1[site_name],
            h.span(".dim")[sanitize(subtitle)],
            h.span(".dim.updated")[updated and f"Updated {updated}"],
        ],
        h.main[headline and _headline(headline, below_headline), content],
    ]
    no_script = h.noscript[
        h.p["Without JavaScript, this page cannot tell if it is out of date. Check its time."]
    ]
    body = h.body[no_script, page, h.div("#tip", hidden=True), h.script[Markup(_SCRIPT)]]
    return str(h.html(lang="en")[head, body])


def _headline(headline: Headline, below: h.Node) -> h.Element:
    return h.section("#headline", class_=["card", headline.tone])[
        h.span(".symbol", aria_hidden="true")[_SYMBOL_BY_TONE.get(headline.tone, "?")],
        h.div[
            h.h2(aria_live="polite")[headline.label],
            headline.detail and h.p[sanitize(headline.detail)],
            below,
        ],
    ]


def section(id_: str, title: str, content: h.Node, beside_title: h.Node = None) -> h.Element:
    return h.section(id=id_)[h.div(".heading")[h.h2[title], beside_title], content]


def badge(cell: Span) -> h.Element:
    text, tone = cell
    return h.span(class_=["badge", tone])[sanitize(text)]


def utc_text(time_s: float, *, with_seconds: bool = True) -> str:
    """Format a time as in `2027-01-31 03:12:00 UTC`."""
    return f"{to_time(time_s)[: 19 if with_seconds else 16].replace('T', ' ')} UTC"
