"""Finds names and servers for the command palette."""

from collections.abc import Callable, Hashable, Iterator
from functools import partial
from typing import NamedTuple

from textual.command import Hit, Hits, Provider
from textual.content import Content

from dnslb.api.servers import server_id, shown_state
from dnslbctl.console.actions import PALETTE_COMMANDS
from dnslbctl.console.panes.row_filter_sort import matches, parse_filter
from dnslbctl.console.rows import EndpointsView
from dnslbctl.render.servers import server_cell
from dnslbctl.state.server_index import ServerKey
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import sanitize

HITS_MAX = 30
_SCORE_MAX = 1e9
"""Above the score of any command, whose fuzzy matching finds a short name in most titles."""
_COMMAND_TITLES = "\n".join(title.casefold() for _, title, _ in PALETTE_COMMANDS)

type ShowRow = Callable[[EndpointsView, Hashable], None]


class Subject(NamedTuple):
    """A name or a server that the palette can go to."""

    title: str
    description: str
    view: EndpointsView
    key: Hashable


def find_subjects(model: ViewModel, query: str) -> list[Subject]:
    """Return the servers and names that contain all words of `query`, the closest first.

    A server is also found by its addresses, and a name by its labels.
    """
    terms = parse_filter(query)
    if not (terms and model.has_data):
        return []
    subjects = [*_servers(model, terms), *_names(model, terms)]
    return sorted(subjects, key=lambda s: (not s.title.startswith(terms[0]), len(s.title), s.title))


def _servers(model: ViewModel, terms: tuple[str, ...]) -> Iterator[Subject]:
    for server in model.servers.rows():
        if matches(terms, server_cell(server, with_addresses=True)):
            description = f"server, {shown_state(server).replace('-', ' ')}"
            key = ServerKey(server_id(server))
            yield Subject(server_cell(server), description, "servers", key)


def _names(model: ViewModel, terms: tuple[str, ...]) -> Iterator[Subject]:
    for name, lb in model.lbs.items():
        labels = (f"{key}={value}" for key, value in lb.head.get("labels", {}).items())
        if matches(terms, " ".join((name, *labels))):
            yield Subject(sanitize(name), f"name, {sanitize(lb.head['state'])}", "names", name)


def subject_provider(model: ViewModel, show_row: ShowRow) -> type[Provider]:
    """Return the palette's provider. Textual takes a class, and creates the instance itself."""

    class SubjectProvider(Provider):
        async def search(self, query: str) -> Hits:
            for rank, subject in enumerate(find_subjects(model, query)[:HITS_MAX]):
                # A word of a command's title, such as "drain", still finds that command first.
                is_first = subject.title == query or query.casefold() not in _COMMAND_TITLES
                score = (_SCORE_MAX if is_first else 1 / _SCORE_MAX) / (rank + 1)
                go_to_row = partial(show_row, subject.view, subject.key)
                yield Hit(score, Content(subject.title), go_to_row, help=subject.description)

    return SubjectProvider
