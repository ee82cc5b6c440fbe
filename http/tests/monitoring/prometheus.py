"""Evaluates the shipped alerts with promtool over what real nodes export.

Scrapes follow each other quickly, but count as a minute apart, so that no test waits for minutes.
"""

import itertools
import json
import os
import re
import subprocess
import time
import urllib.request

from cluster import TIMEOUT

from conftest import ROOT

PROMTOOL = os.environ.get("PROMTOOL", "promtool")
RULES = ROOT / "packaging/alerts.yaml"
USED = set(re.findall(r"plimsoll_\w+", RULES.read_text()))
SERIES = re.compile(r"^(\w+)(?:\{(.*)\})? (\S+)$", re.MULTILINE)
# For so many scrapes in a row a healthy cluster must raise no alert.
SILENT_SCRAPES = 20


class Prometheus:
    def __init__(self, directory, urls):
        self.directory, self.urls, self.scrapes = directory, list(urls), []

    def scrape(self):
        time.sleep(0.15)
        found = {}
        for url in self.urls:
            try:
                with urllib.request.urlopen(url + "/metrics", timeout=TIMEOUT) as response:
                    text = response.read().decode()
            except OSError:
                continue
            for name, labels, value in SERIES.findall(text):
                if name in USED:
                    # promtool's time starts at 0. A moment keeps its distance from the present.
                    shift = 60 * len(self.scrapes) - time.time() if "_timestamp_" in name else 0
                    labels = ",".join(filter(None, [labels, f'instance="{url}"']))
                    found[f"{name}{{{labels}}}"] = f"{float(value) + shift:f}"
        self.scrapes.append(found)

    def check(self, expression, expected):
        """Returns promtool's complaint unless the expression gives these alerts at present."""
        series = [
            {"series": name, "values": " ".join(one.get(name, "stale") for one in self.scrapes)}
            for name in sorted(set().union(*self.scrapes))
        ]
        check = {
            "expr": f"group by (alertname) ({expression})",
            "eval_time": f"{len(self.scrapes) - 1}m",
            "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in expected],
        }
        test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
        path = self.directory / "alerts.test.json"
        path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
        command = [PROMTOOL, "test", "rules", path]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        return done.returncode and done.stdout + done.stderr

    def until(self, expression, expected, scrapes, between=lambda: None):
        end = time.monotonic() + TIMEOUT
        for rounds in itertools.count(1):
            for _ in range(scrapes):
                between()
                self.scrape()
            if not (complaint := self.check(expression, expected)):
                return
            # On a slow machine the time is over before `between` has done its work.
            assert rounds < 8 or time.monotonic() < end, complaint

    def fires(self, *alerts, between=lambda: None):
        names = [f"Plimsoll{alert}" for alert in alerts]
        firing = f'ALERTS{{alertstate="firing",alertname=~"{"|".join(names)}"}}'
        self.until(firing, names, 4, between)

    def stays_silent(self):
        """A loaded machine may really delay commits, so it waits for one silent stretch."""
        fired = f'count_over_time(ALERTS{{alertstate="firing"}}[{SILENT_SCRAPES - 1}m])'
        self.until(fired, [], SILENT_SCRAPES)
