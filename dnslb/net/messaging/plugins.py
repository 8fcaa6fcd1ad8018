"""Turns a URL into an Apprise plugin with dnslb's settings, or refuses it. Runs in the worker."""

import re
from importlib import import_module
from typing import Any

import apprise
from apprise.plugins import url_to_dict

from dnslb.net.messaging.failures import without_secrets
from dnslb.net.messaging.services import PAGERDUTY, known_service
from dnslb.net.messaging.teams_card import use_plain_card
from dnslb.net.messaging.transport import NO_API_KEY

RESPONSE_S_MAX = 10.0
REFUSED_PAGERS = frozenset(
    (
        *("amonit", "betterstack", "firehydrant", "flowtriq", "goalert", "ilert", "incidentio"),
        *("jira", "opsgenie", "opsimate", "pagertree", "signl4", "spike", "splunk", "squadcast"),
        *("teampager", "xmatters"),
    )
)
"""The plugins that open incidents, which dnslb does not know how to resolve.

Review the new plugins for this list before allowing a newer Apprise in pyproject.toml.
"""
_DEFAULT_SETTINGS: dict[str, object] = {
    "cto": RESPONSE_S_MAX,
    "rto": RESPONSE_S_MAX,
    # dnslb shortens long messages itself. A plugin may prefer a file, which a server can refuse.
    "overflow": apprise.OverflowMode.UPSTREAM,
}
_DISCORD_SUPPRESS_EMBEDS = 4
_PAGERDUTY_KEY_LENGTH = 32
_MAIL_PASSWORD_WITH_DELIMITER = re.compile(
    r"(?i)mailtos?://[^:/?]+:(?!\d+[/?])([^@/?]*@[^/?]*@|[^@=]*[/?#][^@=]*@)"
)
"""Matches a password, but no port, that has a second @, or another delimiter before its @."""
_LOGIN = re.compile(r"^(\w+://[^/?#@:]*:)([^/?#]*)(?=@)")
"""Matches the start of a URL with a login; the second group is the password."""
_MAIL_ADDRESS = re.compile(r"(?i)(mailtos?:)?[^\s:/@]+@[^\s:/@]+")
"""Matches a mail address, alone or as a link in a web page has it."""
_PASSWORD_ESCAPES = str.maketrans({":": "%3A", "@": "%40", "[": "%5B", "]": "%5D"})
_ASSET = apprise.AppriseAsset(
    app_id="dnslb",
    app_desc="dnslb",
    app_url="",
    image_url_mask="",
    image_url_logo="",
    image_path_mask=False,
    http_redirects=False,
    service_timeout=0,  # The daemon limits the worker's time.
)


class RefusedUrl(Exception):
    """A URL that dnslb does not send to. The text follows the receiver's name in a sentence."""


def load_plugin(url: str, **defaults: object) -> Any:
    """Return the plugin for a URL; ``defaults`` are for the settings that the URL omits."""
    if not url.isprintable():
        raise RefusedUrl("has an invalid URL (it contains a line break or control character)")
    if _MAIL_ADDRESS.fullmatch(url):
        raise RefusedUrl(
            "has a mail address, but no mail server; with your own addresses, write "
            '"mailto://localhost?from=dnslb@example.org&to=ops@example.org" for a server on this '
            'machine, or "mailtos://USER:PASSWORD@example.org?smtp=mail.example.org&'
            'to=ops@example.org" for another'
        )
    # Apprise would take the rest of the password for the host, and look it up.
    if _MAIL_PASSWORD_WITH_DELIMITER.match(url):
        raise RefusedUrl(
            "has an invalid URL (in a password, percent-encode @ as %40, / as %2F, ? as %3F and "
            "# as %23)"
        )
    try:
        plugin = _instantiate(url, _DEFAULT_SETTINGS | defaults)
    except RefusedUrl:
        raise
    except Exception as error:  # noqa: BLE001 - each plugin has its own parser
        raise RefusedUrl(f"has an invalid URL ({without_secrets(str(error), url)})") from None
    if omission := _omission(plugin):
        raise RefusedUrl(f"has an invalid URL ({omission})")
    is_text = plugin.resolve_format(apprise.NotifyFormat.TEXT) == apprise.NotifyFormat.TEXT
    # Load no link previews. With Markdown or a template, the message itself is an embed.
    if plugin_name(type(plugin)) == "discord" and is_text and not plugin.template:
        plugin.flags = (plugin.flags or 0) | _DISCORD_SUPPRESS_EMBEDS
    if plugin_name(type(plugin)) == "workflows" and not plugin.template:
        plugin.notify_format = apprise.NotifyFormat.TEXT
        use_plain_card(plugin)
    return plugin


def plugin_name(plugin_class: type) -> str:
    """Return the name of a plugin's module or package below `apprise.plugins`."""
    return plugin_class.__module__.split(".")[2]


def _omission(plugin: Any) -> str:
    """Return what a URL lacks although Apprise accepts it, or else ""."""
    name = plugin_name(type(plugin))
    if name == "ntfy" and not plugin.topics:
        return "it has no topic"
    # Apprise would send to whoever has written to the bot within the last day.
    if name == "telegram" and not plugin.targets:
        return "it has no chat id; write tgram://BOT_TOKEN/CHAT_ID"
    if name == "pagerduty" and len(plugin.integration_key) != _PAGERDUTY_KEY_LENGTH:
        return f"it has no integration key of {_PAGERDUTY_KEY_LENGTH} characters"
    return ""


def _instantiate(url: str, defaults: dict[str, object]) -> Any:
    plugin_class, settings = parse_url(url)
    if plugin_name(plugin_class) in REFUSED_PAGERS:
        raise RefusedUrl(
            "is not supported, because a resolution or a failover could open an incident at "
            f"{plugin_class.service_name}; use a command for it"
        )
    if not plugin_class.enabled:
        raise RefusedUrl("needs a Python package or a desktop session that is missing on this host")
    if known_service(url) is PAGERDUTY and not settings["integrationkey"]:
        settings |= {"integrationkey": settings["apikey"], "apikey": NO_API_KEY}
    settings |= {key: value for key, value in defaults.items() if not settings.get(key)}
    return plugin_class(**settings, asset=_ASSET)


def parse_url(url: str) -> tuple[Any, dict[str, Any]]:
    """Return a URL's plugin class and its settings. Raises `RefusedUrl`."""
    # Apprise would cut a password short at these characters, or take it for an IPv6 address.
    url = _LOGIN.sub(lambda match: match[1] + match[2].translate(_PASSWORD_ESCAPES), url)
    is_native = url.lower().startswith(("http://", "https://"))
    if (service := known_service(url)) is not None:
        module, _, class_name = service.plugin.partition(".")
        plugin_class = getattr(import_module(f"apprise.plugins.{module}"), class_name)
        parse = plugin_class.parse_native_url if is_native else plugin_class.parse_url
        # As in `url_to_dict`, "/#" starts a channel's name and not a fragment.
        if settings := parse(url.replace("/#", "/%23")):
            if module == "discord":
                _translate_discord_parameters(settings)
            return plugin_class, settings
    elif settings := url_to_dict(url):
        return apprise.plugins.N_MGR[settings["schema"]], settings
    hint = "; for your own HTTP endpoint, set webhook" if is_native and service is None else ""
    raise RefusedUrl(
        f"has a URL that Apprise does not recognize (see docs/operations/alerting.md{hint})"
    )


def _translate_discord_parameters(settings: dict[str, Any]) -> None:
    """Give the parameters of Discord's own API their meaning, which Apprise does not know."""
    parameters = settings["qsd"]
    if "thread_id" in parameters:
        settings.setdefault("thread", parameters["thread_id"])
    # To Apprise, this is a number of seconds. Every request has wait=true anyway.
    if parameters.get("wait") in ("true", "false"):
        settings.pop("wait", None)
