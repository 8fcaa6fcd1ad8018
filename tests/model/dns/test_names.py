"""Conversion between names as users write them and their form in DNS."""

import subprocess
import sys

import pytest

from dnslb.errors import InvalidValue
from dnslb.model.names import to_name


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("www.straße.example", "www.xn--strae-oqa.example"),
        ("WWW.STRAẞE.Example.", "www.xn--strae-oqa.example"),
        ("www.strasse.example", "www.strasse.example"),
        ("βόλος.example", "xn--nxasmm1c.example"),
        ("\u0646\u0627\u0645\u0647\u200c\u0627\u06cc.example", "xn--mgba3gch31f060k.example"),
        ("bücher。example\uff0e", "xn--bcher-kva.example"),
        ("\uff37\uff37\uff37.example", "www.example"),
        ("bu\u0308cher.example", "xn--bcher-kva.example"),
        ("*.straße.example", "*.xn--strae-oqa.example"),
        ("_sip._tcp.straße.example", "_sip._tcp.xn--strae-oqa.example"),
        ("_bücher.example", "xn--_bcher-4ya.example"),
        ("💩.example", "xn--ls8h.example"),
        ("I♥NY.example", "xn--iny-zx5a.example"),
        ("XN--Strae-OQA.example", "xn--strae-oqa.example"),
        ("xn--ls8h.example", "xn--ls8h.example"),
        ("xn--no-punycode99.example", "xn--no-punycode99.example"),
    ],
)
def test_non_ascii_names_are_encoded_with_idna_2008(text: str, name: str) -> None:
    assert to_name(text) == name
    assert to_name(name) == name


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a\u200db.example", "Joiner U+200D not allowed"),
        ("👩\u200d💻.example", "not allowed"),
        ("_straße.example", "not allowed"),
        ("-ß.example", "hyphen"),
        ("ß" * 60 + ".example", "too long"),
        ("ß..example", "two consecutive dots"),
        ("a b.ß", "invalid label 'a b'"),
        ("。", "got an empty string"),
    ],
)
def test_name_without_unambiguous_dns_form_is_rejected(text: str, reason: str) -> None:
    with pytest.raises(InvalidValue) as exc_info:
        to_name(text)
    assert reason in str(exc_info.value)
    assert len(str(exc_info.value).splitlines()) == 1


@pytest.mark.slow
def test_idna_is_imported_only_for_non_ascii_names() -> None:
    """They take 13 MB, and more than all the rest of this module to import."""
    script = "import sys; from dnslb.model.names import to_name; to_name('a.example'); "
    script += "print('idna' in sys.modules); to_name('ß.example'); print('idna' in sys.modules)"
    result = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    assert result.stdout.split() == ["False", "True"]
