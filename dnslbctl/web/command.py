"""Runs `dnslbctl web` until it is interrupted or terminated."""

import signal
import sys
from contextlib import closing

from dnslbctl.connection.session import CommandSession
from dnslbctl.connection.startup_wait import lacks_names
from dnslbctl.text import streams
from dnslbctl.text.output import sanitize
from dnslbctl.web.feed import Feed
from dnslbctl.web.options import PublicOptions, ServerOptions, parse_options
lazy from dnslbctl.web.html.operator_page import OperatorPage
lazy from dnslbctl.web.html.public_page import PublicPage
lazy from dnslbctl.web.public_file import PublicFile
lazy from dnslbctl.web.server import PageServer


def run_web(session: CommandSession) -> int:
    options = parse_options(session.call)
    previous_handler = signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        if isinstance(options, PublicOptions):
            _write_public_page(Feed(session), options)
        else:
            _serve_page(Feed(session), options)
    finally:
        signal.signal(signal.SIGTERM, previous_handler)
    return 0


def _serve_page(feed: Feed, options: ServerOptions) -> None:
    page = OperatorPage()
    with closing(PageServer(options)) as server:
        for index, view in enumerate(feed.follow()):
            server.publish(page.render(view))
            if index == 0:
                streams.print_lines([f"serving {server.url}"])


def _write_public_page(feed: Feed, options: PublicOptions) -> None:
    file = PublicFile(options.path)
    page = PublicPage(options.selection)
    is_selection_checked = False
    try:
        for index, view in enumerate(feed.follow()):
            model = view.model
            if not is_selection_checked and model.has_data and not lacks_names(model.status):
                options.selection.check(model.lbs)
                is_selection_checked = True
            file.publish(page.render(view))
            if index == 0:
                streams.print_lines([f"writing {sanitize(options.path)}"])
    finally:
        # Without this, a browser that runs no scripts would show the last state as current.
        if file.is_written:
            file.publish(page.render(feed.view("dnslbctl web has stopped")))
