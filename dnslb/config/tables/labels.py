"""Parses the ``labels`` of a load balancer or a ``[discover]`` table."""

from dnslb.api.labels import LABELS_MAX, InvalidLabel, validate_label
from dnslb.config.syntax.errors import describe_value
from dnslb.config.syntax.flag_types import ValueKind
from dnslb.errors import InvalidValue

type Labels = tuple[tuple[str, str], ...]

_EXPECTED = 'a table such as { customer = "acme", tier = "gold" }'


def read_labels(table: object) -> Labels:
    """Return the labels sorted by key, so that their order changes no digest.

    Raises `InvalidValue`.
    """
    if not isinstance(table, dict):
        raise InvalidValue(f"expected {_EXPECTED}, {describe_value(table)}")
    if len(table) > LABELS_MAX:
        raise InvalidValue(f"has {len(table)} labels; the limit is {LABELS_MAX}")
    for key, value in table.items():
        if not isinstance(value, str):
            advice = "a key with dots" if isinstance(value, dict) else "the value"
            raise InvalidValue(
                f"expected a string for label {key[:70]!r}, {describe_value(value)}; "
                f"write {advice} in quotation marks"
            )
        try:
            validate_label(key, value)
        except InvalidLabel as error:
            raise InvalidValue(str(error)) from error
    return tuple(sorted(table.items()))


LABELS_KIND: ValueKind[Labels] = ValueKind("TABLE", _EXPECTED, read_labels, (dict,))
