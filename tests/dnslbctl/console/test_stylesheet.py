"""The console's stylesheet, in which Textual silently ignores an unknown widget type."""

import re
from collections.abc import Iterator
from pathlib import Path

from textual.dom import DOMNode

from dnslbctl.console import app


def class_tree_names(base_class: type) -> Iterator[str]:
    yield base_class.__name__
    for subclass in base_class.__subclasses__():
        yield from class_tree_names(subclass)


def test_every_type_selector_names_a_widget_class() -> None:
    text = Path(app.__file__).with_name("app.tcss").read_text()
    selector_text = re.sub(r"(?s)/\*.*?\*/|\{.*?\}", " ", text)
    type_selectors = set(re.findall(r"\b[A-Z]\w+", selector_text))
    assert "FormScreen" in type_selectors
    assert type_selectors - set(class_tree_names(DOMNode)) == set()
