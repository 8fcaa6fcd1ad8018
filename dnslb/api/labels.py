"""The rules for the labels of names, and the selectors that match them. No I/O."""

import re
from collections.abc import Iterable, Mapping

LABELS_MAX = 16
LABEL_LENGTH_MAX = 63
_KEY_PATTERN = rf"[A-Za-z0-9][A-Za-z0-9_./-]{{0,{LABEL_LENGTH_MAX - 1}}}"


class InvalidLabel(ValueError):
    """A label or a selector breaks the rules. The message states them."""


def validate_label(key: str, value: str) -> None:
    """Raise `InvalidLabel` unless a selector could match this label."""
    if not re.fullmatch(_KEY_PATTERN, key):
        raise InvalidLabel(
            f"invalid label key {key[:70]!r}; expected 1 to {LABEL_LENGTH_MAX} ASCII letters, "
            "digits, '-', '_', '.' or '/', starting with a letter or digit"
        )
    is_plain_text = value.isprintable() and "," not in value and value == value.strip()
    if not (is_plain_text and 0 < len(value) <= LABEL_LENGTH_MAX):
        raise InvalidLabel(
            f"invalid value {value[:70]!r} of label {key}; expected 1 to {LABEL_LENGTH_MAX} "
            "printable characters, without commas, or spaces at either end"
        )


def parse_selector(text: str) -> dict[str, str]:
    """Parse ``KEY=VALUE,KEY=VALUE`` into the labels that a name must have.

    Raises `InvalidLabel`, also if two values for one key would make it match nothing.
    """
    selector: dict[str, str] = {}
    for item in text.split(","):
        key, separator, value = (part.strip() for part in item.partition("="))
        if not separator:
            raise InvalidLabel(
                f"invalid label {item[:70]!r}; expected KEY=VALUE, such as customer=acme"
            )
        validate_label(key, value)
        if selector.setdefault(key, value) != value:
            raise InvalidLabel(f"label {key} is given with two values, but a name has only one")
    return selector


def has_labels(labels: Iterable[tuple[str, str]], selector: Mapping[str, str]) -> bool:
    """Return whether ``labels`` has every key of ``selector``, each with exactly that value."""
    return selector.items() <= set(labels)


def format_labels(labels: Mapping[str, str]) -> str:
    """Return labels in the form that `parse_selector` takes."""
    return ",".join(f"{key}={value}" for key, value in labels.items())
