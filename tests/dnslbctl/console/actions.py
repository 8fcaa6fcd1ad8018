"""Key sequences for frequent actions in the console."""

from textual.widgets import Button

from tests.dnslbctl.console.driver import ConsoleDriver


async def submit(driver: ConsoleDriver) -> None:
    """Press the button that submits the command."""
    button = driver.form.query_one("#do", Button)
    await driver.wait_until(lambda: not button.disabled)
    button.press()
    await driver.settle()


async def select_endpoint(driver: ConsoleDriver, *search_terms: str) -> None:
    """Puts the cursor on the first endpoint that these words find."""
    await driver.press("2", "slash")
    await driver.write(" ".join(search_terms))
    await driver.press("enter", "down")


async def fill_drain_form(driver: ConsoleDriver) -> None:
    await select_endpoint(driver, "www", "192.0.2.11")
    await driver.press("d")
    await driver.write("disk swap")


async def reset_view(driver: ConsoleDriver) -> None:
    """Return to the initial state: the first line of the Now pane, without a filter or form."""
    while driver.form_count:
        await driver.press("escape")
    await driver.press("2", "escape", "1", "g")
