"""Finds the parts of a valid URL that will not work as they appear to. Runs in the worker."""

import re
from collections.abc import Iterator
from typing import Any

from dnslb.net.messaging.plugins import RefusedUrl, parse_url, plugin_name

_IMPLIED_PARAMETERS_BY_PLUGIN = {"discord": ("wait",), "workflows": ("sp", "sv")}
"""The parameters of a service's own URLs that every request has anyway."""
_PARAMETER_NAME = re.compile(r"[A-Za-z_-]{1,24}(?==)")
_PASSWORD_PARAMETERS = ("pass=", "password=")


def url_warnings(url: str, plugin: Any) -> Iterator[str]:
    """Yield the warnings, each worded to follow the receiver's name in a sentence."""
    is_matrix_client = plugin_name(type(plugin)) == "matrix" and plugin.mode == "off"
    if is_matrix_client and plugin.user and plugin.password:
        yield (
            "logs in for each message, and Synapse by default refuses the sixth login in a few "
            "minutes; use an access token instead: matrixs://TOKEN@HOST/#ROOM"
        )
    address, _, query = url.partition("?")
    if re.search("[^/]#", address):
        yield "ignores the part of its URL after #; if that is needed, write # as %23"
    parameters = list(filter(None, re.split("[&;]", query)))
    for index in range(len(parameters)):
        if _is_ignored(address, parameters, index, plugin):
            yield f"ignores {_describe_parameter(parameters, index)}"


def _is_ignored(address: str, parameters: list[str], index: int, plugin: Any) -> bool:
    """Return whether the plugin does not declare a parameter, and is the same without it."""
    name = parameters[index].partition("=")[0].lower()
    implied_names = _IMPLIED_PARAMETERS_BY_PLUGIN.get(plugin_name(type(plugin)), ())
    if name in plugin.template_args or name in implied_names:
        return False
    others = parameters[:index] + parameters[index + 1 :]
    try:
        return _settings(address, others) == _settings(address, parameters)
    except RefusedUrl:
        return False


def _settings(address: str, parameters: list[str]) -> dict[str, Any]:
    _, settings = parse_url(f"{address}?{'&'.join(parameters)}".removesuffix("?"))
    return {key: value for key, value in settings.items() if not key.startswith("qsd")}


def _describe_parameter(parameters: list[str], index: int) -> str:
    """Name a parameter; only by its position if it may be the rest of a secret."""
    follows_password = any(
        one.lower().startswith(_PASSWORD_PARAMETERS) for one in parameters[:index]
    )
    match = _PARAMETER_NAME.match(parameters[index])
    if match is None or follows_password:
        return f"parameter {index + 1} of its URL (within a value, write & as %26 and ; as %3B)"
    return f"the parameter {match[0]} of its URL"
