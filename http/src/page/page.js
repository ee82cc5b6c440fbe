// Draws the status page from `GET /status/cluster`. Text from the cluster only ever becomes text
// nodes, because tables and thunks are named by users.

/* global uPlot */

/**
 * @typedef {"good" | "warn" | "bad" | "faint" | ""} Tone
 * @typedef {"logged" | "replicated" | "ordered" | "evaluated"} Stage
 * @typedef {"transactions" | "strict_reads" | "syncs"} Timing
 * @typedef {Record<`${Stage}_ms`, number>
 *   & { thunk: string, timestamp: string, waited_for: number | null }} Trace
 * @typedef {{ node: number, state: "no answer", reason: string }} Silent
 * @typedef {{
 *   node: number, state: string, reason: string | null, healthy: boolean, now_ms: number,
 *   members: number[], coordinators: number[], unheard: number[], edited?: string[],
 *   round_trip_ms: Record<number, number>, clock_ahead_ms: number | null,
 *   watermark_behind_ms: number, evaluated_behind_ms: number,
 *   version?: { release: string, commit: string, level: number },
 *   build?: { id: string, active: string | null, warning: string | null, evaluators: number },
 *   healing?: string[],
 *   disk?: { free_bytes: number | null, low: boolean },
 *   memory_bytes: number | null, memory_budget_bytes?: number,
 *   evaluated_total: number, refused_total: number, latencies: Record<Timing, number[]>,
 *   tables: { table: string | null, bytes: number }[], slowest: Trace[], groups?: Group[],
 * }} Member
 * @typedef {{
 *   group: number, available: boolean, epoch: number, members: number[],
 *   evaluated_total: number | null, evaluated_behind_ms: number | null,
 * }} Group
 * @typedef {{
 *   name: string, key_type: string, building: number | null, failed: boolean,
 *   indexes: { name: string, is_ready: boolean }[],
 *   migrations: { name: string, rows: number, is_done: boolean }[],
 * }} Table
 * @typedef {{
 *   waiting: Record<string, number>, failed: Record<string, number>, more_failed: boolean,
 *   next_due_ms: number | null,
 * }} Schedule
 * @typedef {{
 *   name: string, waiting: number, running: number, failed: number, more_failed: boolean, late_ms: number,
 *   attempts: { succeeded: number, failed: number, lost: number, time_ms: number },
 * }} Action
 * @typedef {{ name: string, table: string, lag_ms: number, lapses_in_ms: number }} Feed
 * @typedef {{
 *   name: string, kind: "thunk" | "query", version: number | null, calls: number, aborts: number,
 *   panics: number, time_ms: number, highest_cost: number, cost_limit: number, costly: boolean,
 *   subscribers: number, last_panic?: string,
 * }} Figures
 * @typedef {{
 *   asked: number[], now_ms: number | null, nodes: (Member | Silent)[], restoring: boolean,
 *   latency_bounds_ms: number[], backed_up_ms: number | null,
 *   tables: Table[] | null, schedule: Schedule | null, functions?: Figures[],
 *   actions: Action[] | null, feeds: Feed[] | null,
 * }} Cluster
 * @typedef {{ before: Member, after: Member }} Interval
 * @typedef {Record<string, number | null>} Sample
 */

const POLL_MS = 1000;
const TIMEOUT_MS = 6000;
const CHART_SECONDS = 180;
const LAG_MS_MAX = 1000;
const CLOCK_MS_MAX = 250;
const OVERDUE_MS = 10_000;
// The same as in the alert PlimsollFeedBehind.
const FEED_LAG_MS_MAX = 3_600_000;
const FEED_LAPSE_MS_MIN = 2 * 86_400_000;
// A node judges its disk by the size of its own data, so a small one says little while other files
// fill the disk.
const DISK_BYTES_MIN = 256 * 2 ** 20;
const COLOURS = ["#2b7bd0", "#d9822b", "#3f9d58", "#9a62cc", "#1fa3a8", "#c2568f", "#85793a"];

/** @type {[Stage, string][]} */
const STAGES = [
  ["logged", "the disk of its node"],
  ["replicated", "the disks of a majority"],
  ["ordered", "promises of the coordinators"],
  ["evaluated", "evaluation"],
];

// Elements and units

/** @param {string} id */
function byId(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no element ${id}`);
  return found;
}

/**
 * @param {string} tag
 * @param {string} className
 * @param {...(Node | string)} children
 */
function make(tag, className, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  made.append(...children);
  return made;
}

/** @type {(content: Node | string, tone?: Tone) => HTMLElement} */
const cell = (content, tone = "") => make("td", tone, content);

/**
 * Fills a table, and hides its section while it has no rows.
 * @param {string} id
 * @param {HTMLElement[]} rows
 */
function fill(id, rows) {
  byId(id).replaceChildren(...rows);
  byId(id).closest("section")?.toggleAttribute("hidden", rows.length === 0);
}

/** @type {(value: number) => string} */
const number = (value) => value.toLocaleString("en", { maximumSignificantDigits: 3 });

/** @type {(value: number) => string} */
const count = (value) => value.toLocaleString("en");

/** @param {number} ms */
function duration(ms) {
  /** @type {[number, string][]} */
  const units = [[86_400_000, "days"], [3_600_000, "hours"], [60_000, "min"], [1000, "s"]];
  const [size, unit] = units.find(([size]) => Math.abs(ms) >= 2 * size) ?? [1, "ms"];
  return `${number(ms / size)} ${unit}`;
}

/** @param {number | null | undefined} value */
function bytes(value) {
  if (value == null) return "–";
  const power = Math.min(4, Math.floor(Math.log2(Math.max(value, 1)) / 10));
  return `${number(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @type {(node: Member | Silent) => node is Member} */
const answers = (node) => node.state !== "no answer";

/** @type {(nodes: number[]) => string} */
const names = (nodes) => nodes.map((node) => `n${node}`).join(", ");

/**
 * Each group with its latest members, and the worst that any node says of it.
 * @param {Cluster} cluster
 */
function groupsOf(cluster) {
  const all = cluster.nodes.filter(answers).flatMap((node) => node.groups ?? []);
  return [...new Set(all.map(({ group }) => group))].map((group) => {
    const views = all.filter((view) => view.group === group);
    const { members } = views.reduce((one, other) => (other.epoch > one.epoch ? other : one));
    // A replica that has not started yet is behind by all the time since 1970.
    const lags = views.flatMap((view) => view.evaluated_behind_ms ?? []).filter((ms) => ms < (cluster.now_ms ?? 0) / 2);
    const lag = lags.length ? Math.max(0, ...lags) : null;
    return { group, members, lag, available: views.every((view) => view.available) };
  });
}

// Problems

/**
 * The members that hear a node which does not answer here. If there are any, a link is at fault.
 * @param {Cluster} cluster
 * @param {number} node
 */
function hearers(cluster, node) {
  const others = cluster.nodes.filter(answers).filter((one) => !cluster.asked.includes(one.node));
  return others.filter((one) => one.version && !one.unheard.includes(node)).map((one) => one.node);
}

/** @type {(node: Member) => boolean} */
const isDiskShort = (node) => (node.disk?.free_bytes ?? Infinity) < DISK_BYTES_MIN;

/** @type {(node: Member) => Tone} */
const toneOf = (node) => (!node.healthy || node.disk?.low ? "bad" : node.reason ? "warn" : "good");

/**
 * @param {Cluster} cluster
 * @returns {Generator<[Tone, string]>} Commands in the texts stand in backticks.
 */
function* problems(cluster) {
  const live = cluster.nodes.filter(answers);
  const checkLink = "Check that the link passes UDP with an MTU of at least 1,228 (IPv6: 1,248).";
  for (const node of cluster.nodes) {
    if (answers(node)) {
      const advice = node.disk?.low ? " Enlarge the disk, or delete rows." : "";
      const reason = node.reason?.replace(/^sound; /, "");
      if (reason) yield [toneOf(node), `n${node.node}: ${reason}.${advice}`];
      if (isDiskShort(node) && !node.disk?.low) {
        const free = bytes(node.disk?.free_bytes);
        yield ["warn", `The disk of n${node.node} has only ${free} free. Enlarge it, or free space.`];
      }
      const dead = node.unheard.filter((peer) => live.some((other) => other.node === peer));
      if (dead.length) yield ["bad", `n${node.node} does not hear ${names(dead)}. ${checkLink}`];
      continue;
    }
    const heard = hearers(cluster, node.node);
    const advice = heard.length
      ? `It was just heard by ${names(heard)}. If that lasts, the link is at fault. ${checkLink}`
      : "Start it again, or check its network. If its disk is lost, run `plimsoll member replace`.";
    yield ["bad", `n${node.node} does not answer (${node.reason}).  ${advice}`];
  }
  for (const { group, members } of groupsOf(cluster).filter(({ available }) => !available)) {
    const advice = "If their disks are lost, run `plimsoll rebuild`.";
    yield ["bad", `Group ${group} is unavailable: it needs a majority of ${names(members)}. ${advice}`];
  }
  if (cluster.restoring) {
    yield ["bad", "A restore has not finished. If `plimsoll restore` has stopped, run it again."];
  }
  for (const node of live) {
    for (const remark of node.healing ?? []) yield ["warn", `n${node.node}: ${remark}.`];
  }
  const isEvaluated = live.some((node) => node.build?.active && node.build.evaluators);
  for (const warning of new Set(live.flatMap((node) => node.build?.warning ?? []))) {
    yield [isEvaluated ? "warn" : "bad", `Builds: ${warning}.`];
  }
  for (const thunk of new Set(live.flatMap((node) => node.edited ?? []))) {
    yield ["warn", `The code of ${thunk} differs between nodes. Deploy one build to all of them.`];
  }
  for (const table of cluster.tables?.filter((table) => table.failed) ?? []) {
    yield ["bad", `A build or migration of ${table.name} failed. \`plimsoll tables\` says why.`];
  }
  for (const { name } of cluster.functions?.filter(({ costly }) => costly) ?? []) {
    const advice = "Make it touch fewer rows, since it aborts beyond the limit.";
    yield ["warn", `A call of ${name} has passed half of its cost limit. ${advice}`];
  }
  yield* backlogProblems(cluster);
}

/**
 * The jobs by their thunks. The schedule also counts the actions, which have a table of their own.
 * @param {Cluster} cluster
 */
function jobsOf({ schedule, actions }) {
  const waiting = new Map(Object.entries(schedule?.waiting ?? {}));
  const failed = new Map(Object.entries(schedule?.failed ?? {}));
  const thunks = new Set([...waiting.keys(), ...failed.keys()]);
  for (const { name } of actions ?? []) thunks.delete(`action ${name}`);
  return [...thunks].sort().map((name) => ({
    name,
    waiting: waiting.get(name) ?? 0,
    failed: failed.get(name) ?? 0,
    more_failed: schedule?.more_failed ?? false,
  }));
}

/** @type {(counted: { failed: number, more_failed: boolean }) => string} */
const failures = ({ failed, more_failed }) => count(failed) + (failed && more_failed ? " or more" : "");

/**
 * @param {Cluster} cluster
 * @returns {Generator<[Tone, string]>}
 */
function* backlogProblems(cluster) {
  const actions = cluster.actions ?? [];
  const retry = "`plimsoll jobs --failed` says why, and `plimsoll jobs retry --name NAME` runs them again.";
  for (const job of jobsOf(cluster).filter(({ failed }) => failed)) {
    yield ["warn", `Jobs of ${job.name} have failed (${failures(job)}). ${retry}`];
  }
  for (const action of actions.filter(({ failed }) => failed)) {
    yield ["warn", `Actions ${action.name} have failed (${failures(action)}). ${retry}`];
  }
  const advice = "Check that the cluster commits, and that workers run and keep up.";
  const late = actions.filter(({ late_ms }) => late_ms > OVERDUE_MS);
  for (const { name, late_ms } of late) {
    yield ["warn", `An action ${name} is ${duration(late_ms)} overdue. ${advice}`];
  }
  const overdue = (cluster.now_ms ?? 0) - (cluster.schedule?.next_due_ms ?? Infinity);
  if (overdue > OVERDUE_MS && !late.length) {
    yield ["warn", `A job or action is ${duration(overdue)} overdue. ${advice}`];
  }
  for (const { name, lag_ms: lag, lapses_in_ms: left } of cluster.feeds ?? []) {
    if (lag <= FEED_LAG_MS_MAX && left >= FEED_LAPSE_MS_MIN) continue;
    const lapse = left ? `lapses in ${duration(left)}` : "must start over";
    yield ["warn", `Feed ${name} lags by ${duration(lag)}, and ${lapse}. Check that its consumer runs and keeps up.`];
  }
}

/**
 * @param {[Tone, string][]} found
 */
function drawProblems(found) {
  /** @type {(text: string, index: number) => Node | string} */
  const part = (text, index) => (index % 2 ? make("code", "", text) : text);
  const items = found.map(([tone, text]) => make("li", tone, ...text.split("`").map(part)));
  byId("problems").replaceChildren(...items);
  const isBad = found.some(([tone]) => tone === "bad");
  const verdict = isBad ? "Needs attention" : found.length ? "Healthy, with warnings" : "Healthy";
  byId("verdict").textContent = verdict;
  byId("verdict").className = isBad ? "bad" : found.length ? "warn" : "good";
  document.title = `Plimsoll: ${verdict.toLowerCase()}`;
}

// Tables

/** @param {Member | Silent} node */
function memberRow(node) {
  const name = make("th", "", `n${node.node}`);
  if (!answers(node)) {
    const state = cell("no answer");
    state.setAttribute("colspan", "8");
    return make("tr", "bad", name, state);
  }
  /** @type {(ms: number) => HTMLElement} */
  const lag = (ms) => {
    // A node that has not started yet is behind by all the time since 1970.
    const text = ms > node.now_ms / 2 ? "–" : duration(Math.max(0, ms));
    return cell(text, ms > LAG_MS_MAX ? "bad" : "");
  };
  const { version, clock_ahead_ms: clock } = node;
  const build = `${version?.release} ${version?.commit}`.trim();
  const { id, active } = node.build ?? {};
  const program = active ? `, build ${id} (${id === active ? "active" : `follows ${active}`})` : "";
  const role = node.members.includes(node.node) ? "member" : "not a member";
  return make(
    "tr",
    "",
    name,
    cell(node.state === "sound" ? "healthy" : node.state, toneOf(node)),
    cell(node.coordinators.includes(node.node) ? "coordinator" : role),
    cell(version ? `${build}, level ${version.level}${program}` : ""),
    lag(node.watermark_behind_ms),
    lag(node.evaluated_behind_ms),
    clock === null
      ? cell("–")
      : cell((clock > 0 ? "+" : "") + duration(clock), Math.abs(clock) > CLOCK_MS_MAX ? "bad" : ""),
    cell(bytes(node.disk?.free_bytes), node.disk?.low ? "bad" : isDiskShort(node) ? "warn" : ""),
    cell(`${bytes(node.memory_bytes)} / ${bytes(node.memory_budget_bytes)}`),
  );
}

/** @param {Cluster} cluster */
function drawGroups(cluster) {
  const rows = groupsOf(cluster).map(({ group, members, lag, available }) => {
    const state = available ? cell("available", "good") : cell("unavailable", "bad");
    const behind = lag === null ? cell("–") : cell(duration(lag), lag > LAG_MS_MAX ? "bad" : "");
    return make("tr", "", make("th", "", `${group}`), state, cell(names(members)), behind);
  });
  fill("groups", rows);
}

/** @param {Cluster} cluster */
function drawLinks({ nodes }) {
  /** @type {(from: Member | Silent, to: number) => HTMLElement} */
  const link = (from, to) => {
    if (from.node === to) return cell("");
    if (!answers(from)) return cell("unknown", "faint");
    const ms = from.round_trip_ms[to];
    return from.unheard.includes(to) ? cell("down", "bad") : cell(ms == null ? "–" : duration(ms));
  };
  const heads = nodes.map(({ node }) => make("th", "", `n${node}`));
  byId("peers").replaceChildren(make("tr", "", make("th", ""), ...heads));
  const rows = nodes.map((from) => {
    const links = nodes.map((to) => link(from, to.node));
    return make("tr", "", make("th", "", `n${from.node} hears`), ...links);
  });
  fill("links", nodes.length > 1 ? rows : []);
}

/** @param {Cluster} cluster */
function drawBackup({ now_ms: now, backed_up_ms: at }) {
  const seconds = Math.round(((now ?? 0) - (at ?? 0)) / 1000);
  const age = seconds < 2 ? "a moment" : duration(1000 * seconds);
  byId("backup").className = at === null ? "warn" : "";
  byId("backup").textContent =
    at === null
      ? "No backup has been reported to these nodes."
      : `The last backup is ${age} old. It restores up to ${new Date(at).toLocaleString()}.`;
}

/** @param {Cluster} cluster */
function drawTables(cluster) {
  const sizes = new Map(cluster.nodes.find(answers)?.tables.map((one) => [one.table, one.bytes]));
  const registered = cluster.tables ?? [];
  const rows = registered.map((table) => {
    const isBuilding = table.building !== null && !table.failed;
    const indexes = table.indexes.map(({ name, is_ready }) => {
      if (is_ready) return make("div", "", `${name}: ready`);
      if (!isBuilding) return make("div", "bad", `${name}: failed`);
      return make("div", "warn", `${name}: building, ${count(table.building ?? 0)} passed`);
    });
    const migrations = table.migrations.map(({ name, rows, is_done }) => {
      const [tone, state] = is_done ? ["", "done"] : table.failed ? ["bad", "failed"] : ["warn", "running"];
      return make("div", tone, `${name}: ${state}, ${count(rows)} rows`);
    });
    const cells = [table.name, bytes(sizes.get(table.name)), table.key_type].map((text) => cell(text));
    return make("tr", "", ...cells, make("td", "", ...indexes), make("td", "", ...migrations));
  });
  const known = new Set(registered.flatMap((one) => [one.name, ...one.indexes.map(({ name }) => name)]));
  for (const [name, size] of sizes) {
    if (name !== null && (known.has(name) || name.startsWith("~plimsoll."))) continue;
    const note = cell(name === null ? "" : "not registered", "faint");
    note.setAttribute("colspan", "3");
    rows.push(make("tr", "", cell(name ?? "keys outside of tables"), cell(bytes(size)), note));
  }
  fill("tables", rows);
}

/** @param {Figures} figures */
function panicsCell({ panics, last_panic: id }) {
  const shown = cell(count(panics), panics ? "bad" : "");
  if (id === undefined) return shown;
  const last = make("div", "faint", `${id}…`);
  last.title = "The id of the last captured panic begins like this. `explain --panics` and the log have all of it.";
  shown.append(last);
  return shown;
}

/** @param {Cluster} cluster */
function drawFunctions({ functions = [] }) {
  const rows = functions.map((one) => {
    const share = ((100 * one.highest_cost) / one.cost_limit).toFixed(1);
    const cells = [
      cell((one.version ?? 1) > 1 ? `${one.name}@${one.version}` : one.name),
      cell(one.kind, "faint"),
      cell(count(one.calls)),
      cell(count(one.aborts)),
      panicsCell(one),
      cell(duration(one.time_ms)),
      cell(one.calls ? duration(one.time_ms / one.calls) : "–"),
      cell(`${share} % of the limit`, one.costly ? "warn" : ""),
      cell(one.kind === "query" ? count(one.subscribers) : "–"),
    ];
    return make("tr", "", ...cells);
  });
  fill("functions", rows);
}

/** @param {Cluster} cluster */
function drawSchedule(cluster) {
  const { schedule, now_ms: now } = cluster;
  const rows = jobsOf(cluster).map((job) =>
    make("tr", "", cell(job.name), cell(count(job.waiting)), cell(failures(job), job.failed ? "bad" : "")),
  );
  fill("schedule", rows);
  const due = schedule?.next_due_ms == null || now === null ? null : schedule.next_due_ms - now;
  byId("due").textContent =
    due === null ? "" : due > 0 ? `the next is due in ${duration(due)}` : "the next is due now";
}

/** @param {Action} action */
function actionRow(action) {
  const { succeeded, failed, lost, time_ms: time } = action.attempts;
  const cells = [
    cell(action.name),
    cell(count(action.waiting)),
    cell(count(action.running)),
    cell(failures(action), action.failed ? "bad" : ""),
    cell(action.late_ms ? duration(action.late_ms) : "–", action.late_ms > OVERDUE_MS ? "warn" : ""),
    ...[succeeded, failed, lost].map((attempts) => cell(count(attempts))),
    cell(succeeded + failed ? duration(time / (succeeded + failed)) : "–"),
  ];
  return make("tr", "", ...cells);
}

/** @param {Feed} feed */
function feedRow({ name, table, lag_ms: lag, lapses_in_ms: left }) {
  const lapse = cell(left ? duration(left) : "lapsed", left < FEED_LAPSE_MS_MIN ? "warn" : "");
  return make("tr", "", cell(name), cell(table), cell(duration(lag), lag > FEED_LAG_MS_MAX ? "warn" : ""), lapse);
}

/** @param {Member[]} members */
function drawSlowest(members) {
  const traces = members.flatMap((node) => node.slowest);
  const slowest = traces.sort((a, b) => b.evaluated_ms - a.evaluated_ms).slice(0, 5);
  const longest = slowest[0]?.evaluated_ms ?? 0;
  const rows = slowest.map((trace) => {
    let passed = 0;
    const parts = STAGES.map(([stage, what]) => {
      // Each stage's time counts from the transaction's beginning.
      const took = Math.max(0, trace[`${stage}_ms`] - passed);
      const last = stage === "ordered" && trace.waited_for ? `, last of n${trace.waited_for}` : "";
      const part = make("span", `stage ${stage}`);
      part.title = `${duration(took)}: ${what}${last}`;
      part.style.width = `${(100 * took) / longest}%`;
      passed += took;
      return part;
    });
    const contents = [duration(trace.evaluated_ms), trace.thunk, make("div", "bar", ...parts)];
    return make("tr", "", ...[...contents, trace.timestamp].map((content) => cell(content)));
  });
  fill("slowest", rows);
}

// Charts

/** One line for each name that a sample has had lately. */
class Chart {
  /** @type {{ at: number, sample: Sample }[]} */
  #history = [];
  /** @type {uPlot | null} */
  #plot = null;
  #holder = make("div", "");
  #measure;

  /**
   * @param {string} title
   * @param {string} unit
   * @param {(intervals: Interval[], boundsMs: number[]) => Sample} measure
   */
  constructor(title, unit, measure) {
    this.#measure = measure;
    const heading = make("h2", "", title, make("span", "faint", unit));
    byId("charts").append(make("section", "", heading, this.#holder));
  }

  /**
   * @param {Interval[]} intervals
   * @param {number[]} boundsMs
   */
  add(intervals, boundsMs) {
    const at = Date.now() / 1000;
    this.#history = this.#history.filter((point) => point.at > at - CHART_SECONDS);
    this.#history.push({ at, sample: this.#measure(intervals, boundsMs) });
    const lines = [...new Set(this.#history.flatMap(({ sample }) => Object.keys(sample)))].sort();
    const size = { width: this.#holder.clientWidth, height: 150 };
    if (this.#plot?.series.slice(1).map(({ label }) => label).join() !== lines.join()) {
      this.#plot?.destroy();
      this.#plot = new uPlot({ ...size, ...Chart.#options(lines) }, [[]], this.#holder);
    }
    this.#plot.setSize(size);
    this.#plot.setData([
      this.#history.map((point) => point.at),
      ...lines.map((line) => this.#history.map(({ sample }) => sample[line] ?? null)),
    ]);
  }

  /**
   * @param {string[]} lines
   * @returns {Omit<uPlot.Options, "width" | "height">}
   */
  static #options(lines) {
    const grid = { stroke: "#8884", width: 1 };
    const axis = { stroke: () => getComputedStyle(byId("when")).color, grid, ticks: grid };
    /** @type {(seconds: number) => string} */
    const time = (seconds) => new Date(seconds * 1000).toLocaleTimeString("en-GB");
    /** @type {uPlot.Series.Value} The value under the pointer, or else the latest. */
    const value = (plot, pointed, series, index) => {
      const shown = index === null ? plot.data[series]?.at(-1) : pointed;
      return shown == null ? "–" : series === 0 ? time(shown) : number(shown);
    };
    return {
      cursor: { drag: { x: false }, y: false },
      scales: {
        x: { range: (_, first, last) => [Math.min(first, last - 30), last] },
        y: { range: (_, __, top) => [0, top * 1.1 || 1] },
      },
      axes: [
        { ...axis, size: 28, space: 80, values: (_, ticks) => ticks.map(time) },
        { ...axis, size: 56, values: (_, ticks) => ticks.map(number) },
      ],
      series: [
        { label: "At", value },
        ...lines.map((label, index) => {
          const stroke = COLOURS[index % COLOURS.length] ?? "grey";
          return { label, stroke, width: 1.5, value, points: { size: 3 } };
        }),
      ],
    };
  }
}

/**
 * Estimates a quantile from the histograms' growth, as Prometheus does.
 * @param {Interval[]} intervals
 * @param {Timing} timing
 * @param {number[]} boundsMs
 * @param {number} share
 */
function quantile(intervals, timing, boundsMs, share) {
  /** @type {(node: Member, bucket: number) => number} */
  const of = (node, bucket) => node.latencies[timing][bucket] ?? 0;
  const counts = [...boundsMs, Infinity].map((_, bucket) =>
    intervals.reduce((sum, { before, after }) => sum + of(after, bucket) - of(before, bucket), 0),
  );
  let rank = share * counts.reduce((sum, count) => sum + count);
  for (const [bucket, count] of counts.entries()) {
    if (count > 0 && rank <= count) {
      const low = boundsMs[bucket - 1] ?? 0;
      return low + (((boundsMs[bucket] ?? low) - low) * rank) / count;
    }
    rank -= count;
  }
  return null;
}

/** @type {(timing: Timing) => (intervals: Interval[], boundsMs: number[]) => Sample} */
const percentiles = (timing) => (intervals, boundsMs) => ({
  p50: quantile(intervals, timing, boundsMs, 0.5),
  p99: quantile(intervals, timing, boundsMs, 0.99),
});

/**
 * @param {(interval: Interval, boundsMs: number[]) => number | null} measure
 * @returns {(intervals: Interval[], boundsMs: number[]) => Sample}
 */
const byNode = (measure) => (intervals, boundsMs) =>
  Object.fromEntries(intervals.map((one) => [`n${one.after.node}`, measure(one, boundsMs)]));

/** @type {(total: "evaluated_total" | "refused_total") => (interval: Interval) => number} */
const rate = (total) => ({ before, after }) =>
  (1000 * (after[total] - before[total])) / (after.now_ms - before.now_ms);

const charts = [
  new Chart("Transactions evaluated", "per second", byNode(rate("evaluated_total"))),
  new Chart("Commit latency", "ms", percentiles("transactions")),
  new Chart("Strict read latency", "ms", percentiles("strict_reads")),
  new Chart("Refusals", "per second", byNode(rate("refused_total"))),
  new Chart("Log sync, p99", "ms", byNode((one, bounds) => quantile([one], "syncs", bounds, 0.99))),
  new Chart("Evaluation lag", "ms", byNode(({ after }) => {
    return after.evaluated_behind_ms > after.now_ms / 2 ? null : Math.max(0, after.evaluated_behind_ms);
  })),
];

/**
 * Pairs each node's report with its last one, unless it has restarted and counts from zero again.
 * @param {Member[]} earlier
 * @param {Member[]} members
 * @returns {Interval[]}
 */
function intervalsOf(earlier, members) {
  /** @type {(node: Member) => number[]} */
  const totals = (node) => [node.evaluated_total, node.refused_total, ...Object.values(node.latencies).flat()];
  return members.flatMap((after) => {
    const before = earlier.find(({ node, now_ms }) => node === after.node && now_ms < after.now_ms);
    const now = totals(after);
    const hasGrown = before && totals(before).every((total, index) => total <= (now[index] ?? 0));
    return hasGrown ? [{ before, after }] : [];
  });
}

// Polling

/** @returns {Promise<Cluster>} */
async function load() {
  const response = await fetch("status/cluster", { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return response.json();
}

/** @param {Member[]} earlier */
async function poll(earlier) {
  const cluster = await load().catch(() => null);
  const members = cluster?.nodes.filter(answers) ?? [];
  setTimeout(poll, POLL_MS, members);
  document.querySelector("main")?.classList.toggle("stale", !cluster);
  for (const chart of charts) chart.add(intervalsOf(earlier, members), cluster?.latency_bounds_ms ?? []);
  if (!cluster) {
    const text = "The node that serves this page does not answer, so what follows is out of date.";
    drawProblems([["bad", `${text} Open the page of another node, or run \`plimsoll status\`.`]]);
    return;
  }
  byId("when").textContent = `as seen by ${names(cluster.asked)} at ${new Date().toLocaleTimeString()}`;
  drawProblems([...problems(cluster)]);
  fill("nodes", cluster.nodes.map(memberRow));
  drawGroups(cluster);
  drawLinks(cluster);
  drawBackup(cluster);
  drawTables(cluster);
  drawSchedule(cluster);
  fill("actions", cluster.actions?.map(actionRow) ?? []);
  fill("feeds", cluster.feeds?.map(feedRow) ?? []);
  drawFunctions(cluster);
  drawSlowest(members);
}

const legend = STAGES.flatMap(([stage, what]) => [make("span", `stage key ${stage}`), what]);
byId("stages").append("Waiting for:", ...legend);
await poll([]);
