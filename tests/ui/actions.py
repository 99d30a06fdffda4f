"""Actions in the browser that several test modules need."""

TIMEOUT_MILLISECONDS = 30_000


def log_in(page, name, password):
    dialog = page.get_by_role("dialog", name="Log in")
    dialog.get_by_label("Name").fill(name)
    dialog.get_by_label("Password").fill(password)
    dialog.get_by_role("button", name="Log in").click()
    dialog.wait_for(state="detached")


def stop_timers(page):
    """Keep the timers of the page from firing. Call this before opening the page."""
    page.clock.install(time=0)
    page.clock.pause_at(3600)


def choose_file(page, name, content: str) -> None:
    file = {"name": name, "mimeType": "text/plain", "buffer": content.encode()}
    page.get_by_label("File", exact=True).set_input_files(file)


def expect_texts(page, selector, texts) -> None:
    """Wait until the selected elements have exactly these texts."""
    from playwright.sync_api import expect

    expect(page.locator(selector)).to_have_text(texts, timeout=TIMEOUT_MILLISECONDS)
