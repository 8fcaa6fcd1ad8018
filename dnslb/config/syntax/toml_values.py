"""Formats single TOML values, for generated files whose comments and layout dnslb writes itself."""

from collections.abc import Mapping

lazy import tomli_w

from dnslb.errors import InvalidValue


def toml_value(value: object) -> str:
    """Return ``value`` as TOML on one line. A string is also valid as a quoted key.

    Raises `InvalidValue` for text that is not valid UTF-8, as a file name may be.
    """
    # tomli-w would spread these over several lines.
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(toml_value, value))}]"
    if isinstance(value, Mapping):
        pairs = (f"{toml_value(key)} = {toml_value(item)}" for key, item in value.items())
        return f"{{ {', '.join(pairs)} }}"
    text = tomli_w.dumps({"key": value}).removeprefix("key = ").removesuffix("\n")
    try:
        text.encode()
    except UnicodeEncodeError:
        raise InvalidValue(f"cannot write {value!a} as TOML: it is not valid UTF-8") from None
    return text
