"""The code, the commands and the page of docs/tutorial.md: `.ci/run programs tutorial`."""

import os
import re
import shutil
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from playwright.sync_api import expect, sync_playwright

ROOT = Path(__file__).resolve().parents[2]
expect.set_options(timeout=90_000)


def blocks(language):
    text = (ROOT / "docs/tutorial.md").read_text()
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


@pytest.fixture
def shell(tmp_path):
    """Starts scripts beside the built programs, and kills whatever they leave running."""
    for name in "tickets", "tickets-2", "plimsoll":
        (tmp_path / name).symlink_to(Path(os.environ["PROGRAMS"], name))

    @contextmanager
    def shell(script):
        options = {"stdout": subprocess.PIPE, "text": True, "start_new_session": True}
        with subprocess.Popen(["bash", "-ec", script], cwd=tmp_path, **options) as process:
            try:
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    return shell


@pytest.fixture
def visit():
    """Opens the shop as a customer. Its page must raise no error."""
    program, errors = os.environ.get("CHROMIUM") or shutil.which("chromium"), []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=["--disable-quic"])

        def visit(url, name):
            page = browser.new_page(viewport={"width": 760, "height": 510})
            page.on("pageerror", lambda error: errors.append(error))
            page.goto(url)
            page.get_by_label("Name").fill(name)
            return page

        yield visit
    assert errors == []


def url_of(shop):
    return next(line.split()[-1] for line in shop.stdout if line.startswith("the shop is at"))


def seat(page, number):
    return page.get_by_role("button").nth(number - 1)


def click(page, number, state, answer):
    expect(seat(page, number)).to_have_class(state)
    seat(page, number).click()
    expect(page.get_by_role("status")).to_contain_text(answer)


def test_the_code_is_that_of_the_example():
    source = " ".join(path.read_text() for path in (ROOT / "examples/tickets").glob("*/*.rs"))
    assert blocks("rust")
    for block in blocks("rust"):
        assert " ".join(block.split()) in " ".join(source.split())


def test_customers_see_holds_sales_expiry_and_a_restart(shell, visit):
    with shell("exec ./tickets --listen 127.0.0.1:0") as shop:
        url = url_of(shop)
        ann, bob = visit(url, "ann"), visit(url, "")
        click(bob, 1, "free", "enter a name")
        bob.get_by_label("Name").fill("bob")
        ann.get_by_label("Voucher").fill("HALF")
        click(ann, 12, "free", "again to buy")
        click(ann, 12, "held", "charging €10.00")
        click(bob, 12, "sold", "seat 12 is not available")
        click(bob, 21, "free", "again to buy")
        click(ann, 21, "held", "ann does not hold seat 21")
        click(bob, 22, "free", "bob already holds a seat")
        expect(ann.locator("#price")).to_contain_text(re.compile("€2[12].00"))
        if directory := os.environ.get("SCREENSHOTS"):
            bob.screenshot(path=f"{directory}/tickets.png")
    expect(ann.locator("#price")).to_contain_text("Connecting")
    with shell(f"exec ./tickets --listen {url.removeprefix('http://')}"):
        expect(seat(ann, 21)).to_have_class("free")
        expect(ann.locator("#price")).to_contain_text("€20.00")
        expect(seat(ann, 12)).to_have_text("12 sold ann")
        click(bob, 22, "free", "again to buy")
        ann.get_by_label("Name").fill("<b>ann</b>")
        click(ann, 1, "free", "again to buy")
        expect(seat(bob, 1)).to_have_text("1 held <b>ann</b>")


def test_a_lost_answer_charges_once_and_a_declined_card_frees_the_seat(shell, visit, tmp_path):
    with shell("exec ./tickets --listen 127.0.0.1:0 2>charges") as shop:
        url = url_of(shop)
        for name, state in ("mallory", "free"), ("ann", "sold"):
            page = visit(url, name)
            click(page, 5, "free", "again to buy")
            click(page, 5, "held", "charging")
            expect(seat(page, 5)).to_have_class(state)
    assert re.findall(r'"(\w+)" is charged', (tmp_path / "charges").read_text()) == ["ann"]


def test_the_cluster_loses_a_node_and_is_deployed_and_rolled_back(shell, visit, tmp_path):
    *steps, last = [block for block in blocks("sh") if not block.startswith("cargo ")]
    # The page stays open throughout, and is looked at before the last block stops everything.
    script = "".join(steps).replace("tickets web", "tickets web --listen 127.0.0.1:0 >&3")
    pause = "until [ -e seen ]; do sleep 0.1; done"
    with shell(f"exec 3>&1 >output\n{script}{pause}\n{last}") as commands:
        page = visit(url_of(commands), "")
        for number, name in (1, "ann"), (2, "bob"), (3, "dee"):
            expect(seat(page, number)).to_have_text(f"{number} sold {name}")
        (tmp_path / "seen").touch()
        assert commands.wait(90) == 0
    output = (tmp_path / "output").read_text()
    assert re.search(r'^read +shop.tickets 2 .*"bob"', output, re.MULTILINE)
    assert (tmp_path / "long-name.json").exists()
    assert re.search(r"^differs +shop.give .*panicked: .* -> committed", output, re.MULTILINE)
    assert re.search(r'"dee".*"sold_at_ms": ?\d{13}', output)
