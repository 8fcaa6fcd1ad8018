"""The child process that validates URLs or sends one message; see `protocol`.

Apprise blocks and needs tens of megabytes, so only this process imports it.
"""

import json
import logging
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import redirect_stdout, suppress
from pathlib import Path

from apprise import Apprise, NotifyFormat, NotifyType

from dnslb.net.library_tls import configure_standard_library, configure_urllib3
from dnslb.net.messaging.failures import Evidence, without_secrets
from dnslb.net.messaging.phones import add_slack_fallback, priority_defaults
from dnslb.net.messaging.plain_text import render, truncate
from dnslb.net.messaging.plugins import RefusedUrl, load_plugin, plugin_name
from dnslb.net.messaging.protocol import Failure, Message
from dnslb.net.messaging.services import PAGERDUTY, known_service
from dnslb.net.messaging.smtp import configure_smtp
from dnslb.net.messaging.targets import ReachedTargets
from dnslb.net.messaging.transport import configure_requests
from dnslb.net.messaging.url_warnings import url_warnings

_TYPE_BY_SEVERITY = {
    "critical": NotifyType.FAILURE,
    "warning": NotifyType.WARNING,
    "info": NotifyType.INFO,
}
_NETWORK_EVENTS = ("socket.connect", "socket.sendto", "socket.getaddrinfo", "socket.gethostbyname")
_SUMMARY_BYTES_MAX = 1024
_DETAILS_BYTES_MAX = 64_000
"""PagerDuty accepts events of 512 KB, and JSON may need six bytes for one."""


def main() -> None:
    urls, fields, earlier_targets = json.load(sys.stdin)
    message = fields and Message(*fields)
    evidence = Evidence()
    logger = logging.getLogger("apprise")
    logger.setLevel(logging.DEBUG)
    logger.addHandler(evidence)
    configure_requests(evidence.record_response)
    configure_smtp()
    configure_urllib3()
    configure_standard_library()
    if message is None:
        sys.addaudithook(_forbid_network)
    # If memory runs out, the kernel should end this process and not the daemon.
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000", encoding="ascii")
    with redirect_stdout(sys.stderr):
        failures = [
            _handle(url, message, ReachedTargets(earlier_targets), evidence) for url in urls
        ]
    print(json.dumps(failures))


def _forbid_network(event: str, _arguments: tuple[object, ...]) -> None:
    if event in _NETWORK_EVENTS:
        raise PermissionError("validation must not use the network")


def _handle(
    url: str, message: Message | None, reached: ReachedTargets, evidence: Evidence
) -> Failure | None:
    evidence.clear()
    try:
        if message is None:
            return _validate(url, evidence)
        is_pagerduty = known_service(url) is PAGERDUTY
        if _send_to_pagerduty(url, message) if is_pagerduty else _send(url, message, reached):
            return None
        return evidence.failure(url)._replace(reached_targets=tuple(sorted(reached.digests)))
    except RefusedUrl as error:
        return Failure(str(error))
    except Exception as error:  # noqa: BLE001 - a plugin may raise anything
        return Failure(f"failed ({type(error).__name__}: {without_secrets(str(error), url)})")


def _validate(url: str, evidence: Evidence) -> Failure | None:
    plugin = load_plugin(url)
    # Apprise only warns of an invalid address or channel, and then leaves it out.
    for warning in evidence.warnings:
        if "invalid" in warning.lower():
            return Failure(f"has an invalid URL ({without_secrets(warning, url)})")
    if warnings := list(url_warnings(url, plugin)):
        return Failure("; it also ".join(warnings), is_warning=True)
    return None


def _send(url: str, message: Message, reached: ReachedTargets) -> bool:
    plugin = load_plugin(url, **priority_defaults(url, message))
    reached.watch(plugin)
    title, body = render(message.text, plugin)
    if plugin_name(type(plugin)) == "slack":
        add_slack_fallback(plugin, body)
    is_resolved = message.state == "resolved"
    notify_type = NotifyType.SUCCESS if is_resolved else _TYPE_BY_SEVERITY[message.severity]
    # Unlike `Apprise.notify`, Telegram's own `notify` passes plain text on as HTML.
    return bool(
        Apprise(plugin, asset=plugin.asset).notify(
            body=body, title=title, notify_type=notify_type, body_format=NotifyFormat.TEXT
        )
    )


def _send_to_pagerduty(url: str, message: Message) -> bool:
    """Trigger or resolve an incident, with the same keys as `docs/deploy/notify/pagerduty`.

    PagerDuty pages only once per key, so an incident gets another key when it gets worse, and its
    resolution closes them all.
    """
    suffixes = ("-clients", "") if message.worsened else ("",)
    if message.state == "firing":
        return _send_pagerduty_event(url, message, "trigger", message.severity + suffixes[0])
    stages = [severity + suffix for severity in ("critical", "warning") for suffix in suffixes]
    with ThreadPoolExecutor() as pool:  # They share one deadline.
        sends = [pool.submit(_send_pagerduty_event, url, message, "resolve", s) for s in stages]
    return all(send.result() for send in sends)


def _send_pagerduty_event(url: str, message: Message, action: str, stage: str) -> bool:
    plugin = load_plugin(url, source=message.instance_id, component="dnslb")
    plugin.action = action
    plugin.dedup = f"{message.id}-{stage}"
    plugin.details["text"] = truncate(message.text, _DETAILS_BYTES_MAX)
    summary = ("client impact: " if message.worsened else "") + message.summary
    notify_type = _TYPE_BY_SEVERITY[message.severity]
    return bool(plugin.notify(body=truncate(summary, _SUMMARY_BYTES_MAX), notify_type=notify_type))


if __name__ == "__main__":
    main()
