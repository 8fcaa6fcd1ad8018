"""Only the heading of a page says whether it is an error page."""

import pytest

from dnslb.sources.prober.scheduling.peers.error_pages import failure_words_of

STYLE = "<style>" + ".error { color: red }" * 200 + "</style>"


@pytest.mark.parametrize(
    "page",
    [
        "<html>Sorry, we will be back soon</html>",
        "<title>Shop</title>We will be back soon",
        "<TITLE>502 Bad Gateway</TITLE>",
        f"<title>Shop</title>{STYLE}<h1 class='big'>We&rsquo;ll be\n <em>right</em>&nbsp;back</h1>",
        "<title>Wartungsarbeiten</title>",
        "<title>网站维护中</title>",
    ],
)
def test_heading_that_reports_a_failure(page):
    assert failure_words_of(page.encode())


@pytest.mark.parametrize(
    "page",
    [
        "",
        "<title>Terror in the deep</title>",
        f"<title>Boilers</title>{STYLE}<nav>Maintenance</nav><h1>Welcome</h1><h1>Error</h1>",
        "<title>Boilers</title><a href='/'>Home</a> <a href='/m'>Maintenance</a>",
        "<title>App</title><noscript>Sorry, this needs JavaScript</noscript>",
        "<div id='app' class='error'></div><script>console.error('Sorry')</script>",
    ],
)
def test_failure_word_elsewhere_does_not_count(page):
    assert not failure_words_of(page.encode())
