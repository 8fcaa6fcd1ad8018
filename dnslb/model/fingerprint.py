"""The text that digests and ids are computed from.

Stored state contains these digests, so the text is a data format: it must not change for a
configuration that a release accepts. It looks like ``repr()`` because releases up to 0.3.0 hashed
that, but the names in it are literals, which stay as they are when a class or field is renamed.

A class takes part by defining ``fingerprint()`` with `fingerprint_fields`. A new field goes last,
and only if it differs from its default, so that configurations without it keep their digests.
"""

import hashlib
from collections.abc import Mapping

_SCALAR_TYPES = frozenset({str, bytes, int, float, bool, type(None)})


def fingerprint(value: object) -> str:
    """Return the stable text of a value.

    Accepts scalars, plain tuples, lists and dicts, and objects with a ``fingerprint()`` method.
    Raises `TypeError` for anything else, including subclasses such as enums and named tuples, whose
    ``repr()`` contains Python names.
    """
    if type(value) in _SCALAR_TYPES:
        return repr(value)
    if type(value) is tuple or type(value) is list:
        if _SCALAR_TYPES.issuperset(map(type, value)):
            # For scalars, repr() gives the same text as the general code below, several times
            # faster.
            return repr(value)
        items = ", ".join(map(fingerprint, value))
        if type(value) is list:
            return f"[{items}]"
        return f"({items},)" if len(value) == 1 else f"({items})"
    if type(value) is dict:
        items = ", ".join(f"{fingerprint(key)}: {fingerprint(item)}" for key, item in value.items())
        return f"{{{items}}}"
    if (method := getattr(value, "fingerprint", None)) is None:
        raise TypeError(f"{type(value).__name__} has no fingerprint() method")
    text: str = method()
    return text


def fingerprint_fields(name: str, fields: Mapping[str, object]) -> str:
    """Return the stable text of an object with the given fields.

    ``name``, the keys and their order are part of the data format and must not change.
    """
    field_texts = [
        f"{key}={value!r}" if type(value) in _SCALAR_TYPES else f"{key}={fingerprint(value)}"
        for key, value in fields.items()
    ]
    return f"{name}({', '.join(field_texts)})"


def digest_of(value: object, size_bytes: int) -> bytes:
    """Return a BLAKE2b digest of ``size_bytes`` bytes over the fingerprint of a value."""
    return hashlib.blake2b(fingerprint(value).encode(), digest_size=size_bytes).digest()
