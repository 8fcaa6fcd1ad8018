"""Advice for the operator when a kubeconfig provides no credentials.

For a credential plugin, only the command name and the way it failed are shown. Its arguments,
environment and output may contain secrets.
"""

import logging
import re
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from dnslb.net.kubernetes.kubeconfig_choice import read_user_entry
from dnslb.net.kubernetes.kubeconfig_file import as_mapping
from dnslb.net.kubernetes.request_response_types import as_sentence

_EXIT_STATUS_PATTERN = re.compile(r"(?:exec|cmd-path): process returned (-?\d+)")
_TIMEOUT_PATTERN = re.compile(r"exec: process timed out after ([\d.]+ s)")
_START_ERROR_PATTERN = re.compile(r"\[Errno \d+\] ([A-Za-z ]+)")
_RUN_MANUALLY_ADVICE = "Run it manually, with the same user, arguments and environment as dnslb"


class _RootLogCapture(threading.local):
    """A per-thread logging filter that captures and suppresses the root logger's messages."""

    messages: list[str] | None = None
    """The captured messages, or None while this thread is not capturing."""

    def filter(self, record: logging.LogRecord) -> bool:
        if self.messages is None:
            return True
        self.messages.append(record.getMessage())
        return False


_root_log_capture = _RootLogCapture()
# Attach the filter to the root logger, not to its handlers, so that it does not capture records
# that propagate from dnslb's own loggers.
logging.getLogger().addFilter(_root_log_capture.filter)


@contextmanager
def capture_root_log() -> Iterator[list[str]]:
    """Capture and suppress the messages that this thread sends to the root logger."""
    messages: list[str] = []
    outer_messages, _root_log_capture.messages = _root_log_capture.messages, messages
    try:
        yield messages
    finally:
        _root_log_capture.messages = outer_messages


def describe_plugin_failure(log_messages: list[str]) -> str:
    """Describe how a credential plugin failed, without its output; "" if nothing was logged."""
    if not log_messages:
        return ""
    text = log_messages[-1]
    if exit_match := _EXIT_STATUS_PATTERN.match(text):
        return f"it exited with {exit_match[1]}"
    if timeout_match := _TIMEOUT_PATTERN.match(text):
        return f"it did not finish within {timeout_match[1]} and was killed"
    if errno_match := _START_ERROR_PATTERN.match(text):
        return f"it could not be started ({errno_match[1].strip()})"
    return "its output is invalid"


def is_plugin_error(text: str) -> bool:
    """Return whether an error from the `kubernetes` package may quote a plugin's output."""
    return text.startswith(("exec:", "cmd-path:"))


def credentials_advice(kubeconfig: Path, context: str, log_messages: list[str]) -> str:
    """Return a sentence that explains why the kubeconfig gave no credentials, and what to do."""
    user = read_user_entry(kubeconfig, context)
    reason = describe_plugin_failure(log_messages)
    if command := _plugin_command(user):
        detail = f": {reason}" if reason else ""
        return (
            f"Its credential plugin {command} failed{detail}. {_RUN_MANUALLY_ADVICE}, and check "
            "its output."
        )
    if "exec" in user:
        return "It configures a credential plugin (`exec`) without a `command`."
    if "auth-provider" in user:
        name = as_sentence(str(as_mapping(user["auth-provider"]).get("name", ""))).rstrip(".")
        return (
            f"Its auth-provider {name} failed; test it with `kubectl --kubeconfig {kubeconfig} "
            "get lease`, or replace it with an exec plugin."
        )
    return (
        "In the kubeconfig, give the context's user one of these: a token, a client "
        "certificate (for https), a username and password, or a credential plugin. If it has one, "
        "check that it is indented below `user:`."
    )


def _plugin_command(user: Mapping[str, object]) -> str:
    """Return the user's exec or auth-provider command without its arguments, or "" if none."""
    provider = as_mapping(user.get("auth-provider"))
    exec_command = as_mapping(user.get("exec")).get("command")
    for text in (exec_command, as_mapping(provider.get("config")).get("cmd-path")):
        if isinstance(text, str) and text.split():
            return as_sentence(text.split()[0]).rstrip(".")
    return ""
