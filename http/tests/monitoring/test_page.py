"""The status page in Chromium."""

import json
import os
import re
import shutil
from pathlib import Path

import pytest
from cluster import TIMEOUT, run
from playwright.sync_api import expect, sync_playwright

expect.set_options(timeout=1000 * TIMEOUT)
RED = "rgb(192, 28, 20)"


@pytest.fixture(scope="module")
def browser():
    program = os.environ.get("CHROMIUM") or shutil.which("chromium")
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=program, args=["--disable-quic"])


@pytest.fixture
def page(browser, cluster, request):
    """The page of the first node. It must raise no error, and ask nothing but that node."""
    errors, asked = [], set()
    with browser.new_context(viewport={"width": 1200, "height": 900}) as context:
        page = context.new_page()
        page.on("pageerror", lambda error: errors.append(error))
        page.on("request", lambda request: asked.add(request.url))
        page.goto(cluster.urls[0])
        expect(page.locator("#verdict")).to_have_text("Healthy")
        yield page
        if directory := os.environ.get("SCREENSHOTS"):
            page.screenshot(path=f"{directory}/{request.node.name}.png", full_page=True)
    assert (errors, asked) == ([], {cluster.urls[0] + "/", cluster.urls[0] + "/status/cluster"})


def problem(page, text):
    expect(page.locator("#problems li", has_text=re.compile(text)).first).to_have_css("color", RED)


def test_every_member_and_its_load_are_shown(page, cluster, spawn):
    size = r"[\d.,]+ [MGT]iB"
    row = rf"healthy(coordinator|member)\d+\.\d+\.\d+.*, level \d.*{size}{size} / {size}"
    expect(page.locator("#nodes tr")).to_have_text([re.compile(f"n{n}{row}") for n in (1, 2, 3)])
    expect(page.locator("#links td", has_text="ms")).to_have_count(6)
    spawn(cluster.command("bench", "--rate=500", "--reads=20", "--seconds=300"))
    for title, line in [("evaluated", "n3"), ("Commit latency", "p99"), ("Strict read", "p50")]:
        chart = page.locator("#charts section", has_text=title)
        latest = chart.locator(".u-series", has_text=line).locator(".u-value")
        expect(latest).to_have_text(re.compile("[1-9]"))
    expect(page.locator("#slowest")).to_contain_text("workload.")
    expect(page.locator("#functions")).to_contain_text(re.compile(r"workload\.\S+?thunk[1-9]"))
    expect(page.locator("#backup")).to_contain_text("No backup")
    run(*cluster.command("backup", cluster.directory / "archive"))
    expect(page.locator("#backup")).to_contain_text("The last backup is")


def test_a_dead_node_is_red_with_what_to_do(page, cluster):
    cluster.processes[2].kill()
    problem(page, "n3 does not answer.*Start it again.*plimsoll member replace")
    expect(page.locator("#nodes tr", has_text="n3no answer")).to_have_css("color", RED)
    expect(page.locator("#links .bad")).to_have_text(["down", "down"])


@pytest.mark.parametrize("cluster", [{"size": 6, "groups": 2}], indirect=True)
def test_a_group_without_a_majority_is_red_with_its_members(page, cluster):
    expect(page.locator("#groups .good")).to_have_count(2)
    for process in cluster.processes[4:]:
        process.kill()
    problem(page, "Group 2 is unavailable.*n4, n5, n6.*plimsoll rebuild")
    expect(page.locator("#groups .good")).to_have_count(1)


def test_a_dead_link_between_two_other_nodes_is_red_until_it_is_back(page, cluster):
    cluster.harm(1, "cut", cluster.ports[2])
    problem(page, "n3 does not hear n2.*UDP")
    cluster.heal(1, "cut")
    expect(page.locator("#verdict")).to_have_text("Healthy")


def test_a_full_disk_is_red(page, cluster):
    cluster.harm(1, "full")
    # More than the log has allocated in advance.
    for _ in range(100):
        cluster.request(0, "PUT", "/v1/kv/key", bytes(1_000_000))
    problem(page, "n2: .*Enlarge the disk")


def test_the_page_says_when_its_own_node_is_gone(page, cluster):
    cluster.processes[0].kill()
    problem(page, "out of date")


def test_tables_and_schedules_are_shown_and_their_names_stay_text(page):
    # The stock program registers no tables. A test in `overview.rs` pins this file to a real answer.
    contents = json.loads(Path(__file__).with_name("contents.json").read_text())
    page.route("**/cluster", lambda route: route.fulfill(json=route.fetch().json() | contents))
    expect(page.locator("#tables")).to_contain_text("orders.by-city: ready")
    expect(page.locator("#tables .bad")).to_have_text("users.by-email: failed")
    problem(page, "users failed")
    expect(page.locator("#schedule td")).to_have_text(["<b>remind</b> v1", "2", "1"])
    expect(page.locator("#problems")).to_contain_text("Jobs of <b>remind</b> v1 have failed (1)")
    page.unroute_all(behavior="wait")


def test_failed_actions_and_a_feed_that_lags_raise_warnings_with_their_names(page):
    # Tests in `effects/mod.rs` pin this file to real answers.
    contents = json.loads(Path(__file__).with_name("effects.json").read_text())
    page.route("**/cluster", lambda route: route.fulfill(json=route.fetch().json() | contents))
    mails = ["<b>mail</b>", "0", "1", "2", "–", "0", "2", "0", "15 ms"]
    expect(page.locator("#actions tr").first.locator("td")).to_have_text(mails)
    expect(page.locator("#feeds td")).to_have_text(['"copy"', "notes", "3 hours", "6 days"])
    warnings = [
        "Actions <b>mail</b> have failed (2)",
        "Actions charge have failed (3)",
        "An action ship is 3 min overdue",
        'Feed "copy" lags by 3 hours, and lapses in 6 days',
    ]
    expect(page.locator("#problems .warn")).to_contain_text(warnings)
    page.unroute_all(behavior="wait")
