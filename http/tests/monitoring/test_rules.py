"""Each alert fires for its fault, and none on a healthy cluster."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from cluster import eventually, free_ports, run

from conftest import ROOT, Harmable
from prometheus import PROMTOOL, RULES, Prometheus


@pytest.fixture
def prometheus(cluster):
    prometheus = Prometheus(cluster.directory, cluster.urls)
    prometheus.scrape()
    return prometheus


def status(cluster):
    return json.loads(cluster.request(0, "GET", "/status")[1])["nodes"][0]


def wait_for_load(cluster):
    eventually(lambda: "workload.transfer" in str(status(cluster)["slowest"]), "load")


def test_each_rule_fires_and_stays_silent_on_written_series():
    cases = ROOT / "packaging/tests/alerts.test.yaml"
    run(PROMTOOL, "test", "rules", cases, cases.with_name("alerts-over-days.test.yaml"))
    alerts = re.findall(r"alert: Plimsoll(\w+)", RULES.read_text())
    real = "".join(re.findall(r"\.fires\(.*", Path(__file__).read_text()))
    assert [one for one in alerts if one not in cases.read_text() or f'"{one}"' not in real] == []


def test_a_busy_cluster_with_a_backup_raises_no_alert(cluster, prometheus, spawn):
    follow(cluster, prometheus, spawn)
    spawn(cluster.command("bench", "--rate=500", "--seconds=300"))
    wait_for_load(cluster)
    prometheus.stays_silent()


def test_a_dead_node_and_then_a_lost_majority(cluster, prometheus):
    cluster.processes[2].kill()
    prometheus.fires("NodeSilent")
    cluster.processes[1].kill()
    prometheus.fires("NodeNotReady", "CommitsWait")


@pytest.mark.parametrize("cluster", [{"size": 6, "groups": 2}], indirect=True)
def test_a_group_without_a_majority(cluster, prometheus):
    for process in cluster.processes[4:]:
        process.kill()
    prometheus.fires("GroupUnavailable")


def test_the_last_member_of_the_active_build_dies(cluster, prometheus):
    def builds():
        return subprocess.run(cluster.command("status"), capture_output=True, check=False).stderr

    eventually(lambda: b"n1 n2 n3 is active" in builds(), "the first switch")
    for node in (1, 2):
        cluster.processes[node].terminate()
        cluster.processes[node].wait()
        command = [*cluster.processes[node].args, f"--build-name={node}"]
        cluster.processes[node] = subprocess.Popen(command, cwd=cluster.directory)
        cluster.wait_until_ready()
    cluster.processes[0].kill()
    prometheus.fires("NoEvaluator")


def test_a_member_that_was_removed_is_not_missed(cluster, prometheus):
    cluster.processes[2].kill()
    prometheus.fires("NodeSilent")
    run(*cluster.command("member", "remove", 3))
    prometheus.stays_silent()


def test_a_dead_link(cluster, prometheus):
    cluster.harm(1, "cut", cluster.ports[2])
    prometheus.fires("LinkDead")


def test_a_wrong_clock(cluster, prometheus):
    cluster.harm(2, "clock", 5_000)
    prometheus.fires("ClockWrong")


def test_a_certificate_that_ends_soon(tmp_path, shims):
    with Harmable(tmp_path, shims, size=1, days=3) as cluster:
        Prometheus(tmp_path, cluster.urls).fires("CertificateEnds")


def test_coordinators_that_keep_changing(cluster, prometheus):
    for choice in ["n1,n2", "auto"] * 6:
        run(*cluster.command("member", "coordinators", choice))
    prometheus.fires("EpochsChange")


def test_full_disks(cluster, prometheus):
    def write():
        for _ in range(100):
            cluster.request(0, "PUT", "/v1/kv/key", bytes(100_000))

    for node in range(3):
        cluster.harm(node, "full")
    prometheus.fires("DiskLow", "RefusesClients", between=write)


def test_a_flipped_bit(cluster, prometheus):
    with (cluster.directory / "data/node-2/versions-a.sums").open("r+b") as manifest:
        manifest.write(b"q")
    found = json.loads(run(*cluster.command("scrub", "--json")))["nodes"]
    assert [(node["healed"], node["damaged"]) for node in found] == [(0, 0), (1, 0), (0, 0)]
    prometheus.fires("DiskDamaged")


def test_evaluation_that_hangs(cluster, prometheus):
    cluster.harm(2, "stall", "plimsoll-n3-exe")
    prometheus.fires("EvaluationBehind", between=lambda: cluster.request(0, "PUT", "/v1/kv/key"))


# A node with peers could be suspended as a coordinator on a loaded machine, and would then have no
# records of its own. With little memory, the limit on the records of all nodes comes first.
@pytest.mark.parametrize("cluster", [{"size": 1}, {"size": 1, "memory": "512MiB"}], indirect=True)
def test_flushes_that_hang(cluster, prometheus):
    cluster.harm(0, "stall", "plimsoll-n1-flu")
    for key in range(500):
        _, answer = cluster.request(0, "PUT", f"/v1/kv/{key}", bytes(1_000_000))
        if re.search(rb"wait (to be flushed|for a flush)", answer):
            break
    else:
        pytest.fail(f"no write was refused for the flush: {answer}")
    prometheus.fires("QueueNearlyFull")


def test_flushes_that_hang_under_a_hot_key(cluster, prometheus):
    cluster.harm(2, "stall", "plimsoll-n3-flu")
    for _ in range(60):
        cluster.request(0, "PUT", "/v1/kv/key", bytes(1_000_000))
    prometheus.fires("EvaluationBehind", between=lambda: cluster.request(0, "PUT", "/v1/kv/key"))


def follow(cluster, prometheus, spawn):
    address = f"127.0.0.1:{free_ports(1)[0]}"
    archive = cluster.directory / "archive"
    follower = spawn(cluster.command("backup", archive, "--follow", "--deadline=60", f"--metrics={address}"))
    prometheus.urls = [*cluster.urls, f"http://{address}"]

    def is_restorable():
        prometheus.scrape()
        latest = prometheus.scrapes[-1]
        return any("restorable" in name and float(latest[name]) > -3_600 for name in latest)

    eventually(is_restorable, "a backup")
    return follower


def test_a_backup_that_misses_changes_and_then_stops(cluster, prometheus, spawn):
    rows = cluster.directory / "rows.jsonl"
    # The deletion of these keys does not fit into one object of a backup.
    rows.write_text("".join(f'{{"key":"k{number:04000}","value":""}}\n' for number in range(9_000)))
    run(*cluster.command("import", rows, "--deadline=300"))
    follower = follow(cluster, prometheus, spawn)
    run(*cluster.command("delete", "--prefix=k", "--deadline=300"))
    prometheus.fires("BackupGap")
    follower.kill()
    prometheus.fires("BackupStale")


def test_a_cluster_that_sleeps_raises_no_alert(idle):
    eventually(lambda: status(idle)["watermark_behind_ms"] > 1_000, "the nodes sleep")
    Prometheus(idle.directory, idle.urls).stays_silent()


def test_a_failed_index_raises_an_alert(cluster, prometheus, tmp_path):
    # The table `t`, whose index `i` has failed with the problem `p`, without a shape.
    key = b"~plimsoll.tables\0t\0\0"
    state = b"\0\x01\x01i\x01\0\0\0\x01\x01p" + bytes(7) + b"\xffformt1\xff"
    export = tmp_path / "table.jsonl"
    export.write_text(json.dumps({"key": {"hex": key.hex()}, "value": {"hex": state.hex()}}))
    run(*cluster.command("import", str(export)))
    prometheus.fires("IndexFailed")


def test_a_job_without_its_thunk_raises_an_alert(cluster, prometheus, tmp_path):
    # A job of the thunk `x` that is long due, in the encoding without a shape.
    key, job = b"~plimsoll.jobs\0" + bytes(16), b"\x01x\x01\0\x01\0\0\xffformt1\xff"
    export = tmp_path / "job.jsonl"
    export.write_text(f'{{"key": {{"hex": "{key.hex()}"}}, "value": {{"hex": "{job.hex()}"}}}}')
    run(*cluster.command("import", str(export)))
    prometheus.fires("JobsStuck")


def test_a_feed_whose_consumer_has_been_away_for_hours(tmp_path, shims):
    def post(path, **body):
        code, answer = cluster.request(0, "POST", f"/v1/{path}", json.dumps(body).encode())
        assert code == 200, answer
        return json.loads(answer)

    with Harmable(tmp_path, shims, size=1, binary=os.environ["FORUM"]) as cluster:
        while not (batch := post("feeds/board/next", mark=None)["batch"]):
            pass
        post("feeds/board/acknowledge", mark=batch["mark"])
        post("call/forum.pin", ids=[1], text="closed", seconds=86_400)
        listed = run(*cluster.command("tables"))
        assert re.search(r"feed board: lag \d+ s, lapses in 16[78] h", listed)
        tables = json.loads(run(*cluster.command("tables", "--json")))["tables"]
        [feed] = [feed for table in tables for feed in table.get("feeds", [])]
        assert feed["name"] == "board" and feed["lag_ms"] > 0 and feed["lapses_in_ms"] > 6e8
        # A running node would not follow such a step of its clock.
        cluster.processes[0].terminate()
        cluster.processes[0].wait()
        cluster.harm(0, "clock", 2 * 3_600_000)
        offset = cluster.path(tmp_path, "clock", 0)
        cluster.restart(0, LD_PRELOAD=shims, CLOCK_OFFSET_FILE=str(offset))
        Prometheus(tmp_path, cluster.urls).fires("FeedBehind")
