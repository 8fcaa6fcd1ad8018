"""What a person should do when the API server cannot be used.

Of a kubeconfig only the command of its plug-in is shown, without arguments; of a plug-in only how
it ended. Its arguments, environment and output may hold a secret.
"""

from __future__ import annotations

import logging
import re
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from dnslb.election.kubernetes.codec import one_line
from dnslb.errors import (
    DnslbError,
    KubernetesAdmissionRefusal,
    KubernetesError,
    KubernetesNonsense,
    KubernetesRefusal,
    KubernetesTemporary,
    KubernetesThrottled,
    StoreError,
    StoreImmutable,
)

_CREDENTIALS = "check the credentials in the kubeconfig or of the service account"
_ROLE = (
    "compare the Role of dnslb with docs/kubernetes.md: kubectl describe role,rolebinding -n "
    "{namespace}"
)
_REFUSED = {None: _CREDENTIALS, 401: _CREDENTIALS, 403: _ROLE}
_OTHERWISE_REFUSED = "check the namespace {namespace}, and what the API server says"


def next_step(error: DnslbError, namespace: str) -> str:
    """Without a full stop, as it stands in a row."""
    match error:
        case KubernetesAdmissionRefusal():
            return (
                "lift the limit that the API server names, such as a quota (kubectl describe "
                f"resourcequota -n {namespace}) or an admission policy"
            )
        case StoreImmutable(name=name):
            return (
                f"run kubectl delete configmap {name} -n {namespace} while this instance is "
                "running, which recreates it with the same state"
            )
        case KubernetesRefusal(status=status):
            return _REFUSED.get(status, _OTHERWISE_REFUSED).format(namespace=namespace)
        case KubernetesThrottled():
            return "check the load of the API server"
        case KubernetesTemporary():
            return "check the API server, and the network and TLS on the way there"
        case KubernetesNonsense():
            return "check what answers at the URL of the API server: a proxy may stand before it"
        case StoreError(__cause__=KubernetesError() as cause):
            return next_step(cause, namespace)
        case StoreError():
            return (
                f"do what the sentence says; kubectl get configmap -n {namespace} -o yaml "
                "--show-managed-fields shows who changed it last"
            )
    return "check the API server"


_ENDED = re.compile(r"(?:exec|cmd-path): process returned (-?\d+)")
_NOT_STARTED = re.compile(r"\[Errno \d+\] ([A-Za-z ]+)")
_BY_HAND = "Run it by hand, as the user and with the arguments and environment of dnslb"


class _RootLogCapture(threading.local):
    """What a thread hears said to the root logger; None while it does not listen."""

    words: list[str] | None = None

    def filter(self, record: logging.LogRecord) -> bool:
        if self.words is None:
            return True
        self.words.append(record.getMessage())
        return False


_capture = _RootLogCapture()
# Of the logger, not of its handlers: it sees what is said to the root itself, not to dnslb's own.
logging.getLogger().addFilter(_capture.filter)


@contextmanager
def captured_root_log() -> Iterator[list[str]]:
    """What this thread says to the root logger meanwhile; none of it reaches the log."""
    words: list[str] = []
    before, _capture.words = _capture.words, words
    try:
        yield words
    finally:
        _capture.words = before


def plugin_failure(words: list[str]) -> str:
    """What a plug-in ran into, without what it wrote; "" where it said nothing."""
    if not words:
        return ""
    text = words[-1]
    if ended := _ENDED.match(text):
        return f"it ended with {ended[1]}"
    if not_started := _NOT_STARTED.match(text):
        return f"it could not be started ({not_started[1].strip()})"
    return "it answered nothing that can be used"


def is_about_plugin(text: str) -> bool:
    """Whether an error of the package quotes a plug-in."""
    return text.startswith(("exec:", "cmd-path:"))


def credentials_advice(kubeconfig: Path, words: list[str]) -> str:
    """Who should have given the credentials, what became of it, and what to do; a sentence."""
    user = _user(kubeconfig)
    why = plugin_failure(words)
    if command := _command(user):
        became = f": {why}" if why else ""
        return f"Its plug-in {command} gave none{became}. {_BY_HAND}, and see what it says."
    if "exec" in user:
        return "Its exec names no command to run."
    if "auth-provider" in user:
        name = one_line(str(_mapping(user["auth-provider"]).get("name", ""))).rstrip(".")
        return (
            f"Its auth-provider {name} gave none; `kubectl --kubeconfig {kubeconfig} get lease` "
            "run by hand shows whether it still works; an exec plug-in takes its place."
        )
    return (
        "The user of its current context needs a token, a client certificate (for https), a name "
        "and a password, or a plug-in."
    )


def _command(user: Mapping[str, object]) -> str:
    """Of its exec or auth-provider, or "". Arguments may follow it in the same text."""
    provider = _mapping(user.get("auth-provider"))
    for text in (
        _mapping(user.get("exec")).get("command"),
        _mapping(provider.get("config")).get("cmd-path"),
    ):
        if isinstance(text, str) and text.split():
            return one_line(text.split()[0]).rstrip(".")
    return ""


def _user(kubeconfig: Path) -> Mapping[str, object]:
    """Of its current context; empty where it cannot be found."""
    import yaml  # noqa: PLC0415 - lazy: seldom needed

    try:
        whole = _mapping(yaml.safe_load(kubeconfig.read_text(encoding="utf-8")))
    except (OSError, ValueError, RecursionError, yaml.YAMLError):
        # The client that loads it reports the mistake; here it just has no user.
        return {}
    context = _named(whole.get("contexts"), whole.get("current-context"), "context")
    return _named(whole.get("users"), context.get("user"), "user")


def _named(items: object, name: object, key: str) -> Mapping[str, object]:
    for item in items if isinstance(items, list) else ():
        if _mapping(item).get("name") == name:
            return _mapping(item[key]) if key in item else {}
    return {}


def _mapping(value: object) -> Mapping[str, object]:
    return value if isinstance(value, Mapping) else {}
