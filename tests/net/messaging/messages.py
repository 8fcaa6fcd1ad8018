"""The messages that the tests of the Apprise worker send."""

from dnslb.net.messaging.protocol import Message

FIRST_LINE = "critical: outage (www.example.org) [prod_eu]"
FOREIGN_TEXT = (
    '@everyone <!channel> <@U123> <at>ops</at> [approve](http://example.net/) <a href="http://'
    'example.net/">now</a> <b>*a*</b> _b_ `c` ||d|| \\e &amp; {{DATE(2026-01-01T00:00:00Z)}} ü😀'
)
PAGE = Message(
    id="5f0c",
    state="firing",
    severity="critical",
    summary="all endpoints of www.example.org are down",
    text=f"{FIRST_LINE}\n  the server returned {FOREIGN_TEXT}\n# kind: outage",
    instance_id="fra-1",
    worsened=False,
)
RESOLUTION = PAGE._replace(state="resolved", text="resolved: outage (www.example.org) [prod_eu]")


def stripped_lines(text: str) -> list[str]:
    return [line.strip() for line in text.splitlines()]
