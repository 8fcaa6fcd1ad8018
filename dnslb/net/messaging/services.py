"""Recognizes the service of a receiver's URL, without loading Apprise."""

import re
from typing import NamedTuple


class Service(NamedTuple):
    """A service that dnslb is tested with."""

    name: str
    plugin: str
    """The module and class below `apprise.plugins`. Loading only these halves a message's cost."""
    url_pattern: str
    """Matches the start of its URLs."""


MAIL = Service("mail", "email.NotifyEmail", "mailtos?://")
NTFY = Service("ntfy", "ntfy.NotifyNtfy", r"ntfys?://|https://ntfy\.sh/")
PAGERDUTY = Service("PagerDuty", "pagerduty.NotifyPagerDuty", "pagerduty://")
_SERVICES = (
    MAIL,
    Service("Slack", "slack.NotifySlack", r"slack://|https://hooks\.slack\.com/"),
    Service(
        "Teams",
        "workflows.NotifyWorkflows",
        r"workflows?://|https://[\w.-]+\.(logic\.azure|powerplatform)\.com[:/]",
    ),
    Service("Telegram", "telegram.NotifyTelegram", "tgram://"),
    Service("Discord", "discord.NotifyDiscord", r"discord://|https://discord(app)?\.com/"),
    Service("Mattermost", "mattermost.NotifyMattermost", "mmosts?://"),
    NTFY,
    PAGERDUTY,
)


def known_service(url: str) -> Service | None:
    return next((one for one in _SERVICES if re.match(one.url_pattern, url, re.IGNORECASE)), None)


def service_name(url: str) -> str:
    """Return the name of a URL's service, or else its scheme. Any other part may be secret."""
    if (service := known_service(url)) is not None:
        return service.name
    match = re.match(r"([a-z0-9]{1,20})://", url.lower())
    return match[1] if match else "unknown service"
