"""The help page (the `?` key), which explains the keys and status symbols."""

from rich.text import Text

from dnslbctl.console.terminal.styles import TextStyler
from dnslbctl.text import sparkline

_NAVIGATION_KEYS = (
    ("1 2 3 4 5", "Now, Endpoints, Members, Changes, Events"),
    ("tab  z", "next pane; zoom between one pane and all"),
    ("j k g G", "move down; move up; most urgent row; last row"),
    ("enter", "show details; on an alert, go to its subject"),
    ("w", "explain this name's DNS records, or this server"),
    ("b", "switch between servers, names and endpoints"),
    ("i  o  u", "incidents; outage report; uptime of each server"),
    ("/  esc", "filter (all words must match); clear the filter"),
    ("s", "change the sort order (or click a heading)"),
    ("left right", "collapse or expand a load balancer or a folded row"),
    ("y  e", "copy the address; save the screen as a text file"),
    (":  ctrl+p", "find a name, a server or a command"),
    ("ctrl+z  q", "suspend; quit (also ctrl+c)"),
)
_COMMAND_KEYS = (
    ("x", "act on the alert, or show troubleshooting commands"),
    ("d  f  c", "drain; force up or down; clear the override"),
    ("space  v", "mark a row; start or end a range of marked rows"),
    ("M", "start, schedule or end the maintenance of a name"),
    ("p", "pause or resume DNS updates"),
    ("A", "acknowledge an incident"),
    ("S", "sync with the provider now"),
    ("a  n", "add a voter; add a non-voter"),
    ("t  m  r", "transfer leadership; demote; remove"),
)
_SYMBOL_LEGEND = (
    ("✓", "+", "ok", "up, done"),
    ("✗", "x", "bad", "down, failed, critical"),
    ("▲", "!", "warn", "degraded, warning, catching up"),
    ("‖", "=", "held", "held for approval, drained, forced"),
    ("?", "?", "warn", "unknown: not treated as down; DNS is unchanged"),
)


def help_text(styler: TextStyler) -> Text:
    text = Text()
    _section(text, styler, "Navigation", _NAVIGATION_KEYS)
    commands_title = "Commands (each shows a preview and its dnslbctl equivalent first)"
    _section(text, styler, commands_title, _COMMAND_KEYS)
    text.append("Symbols\n", styler.style("bold"))
    for unicode_symbol, ascii_symbol, tone, meaning in _SYMBOL_LEGEND:
        symbol = unicode_symbol if styler.unicode else ascii_symbol
        text.append(f"  {symbol}           ", styler.style(tone))
        text.append(f"{meaning}\n")
    sample_sparkline = sparkline.health_sparkline((1, 0.5, 0), styler.unicode)
    no_data_symbol = sparkline.health_sparkline((None,), styler.unicode)
    text.append(f"  {sample_sparkline:12}", styler.style("warn"))
    text.append(f"share of down votes per minute; {no_data_symbol} means no data")
    return text


def _section(text: Text, styler: TextStyler, title: str, rows: tuple[tuple[str, str], ...]) -> None:
    text.append(f"{title}\n", styler.style("bold"))
    for keys, meaning in rows:
        text.append(f"  {keys:12}", styler.style("key"))
        text.append(f"{meaning}\n")
