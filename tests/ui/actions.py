"""Actions in the browser that several test modules need."""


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
