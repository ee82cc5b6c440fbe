// The controls of `watch`. The page sends one order at a time, see mod.rs, and shows the answer.

import { CARGO, drawCluster, drawLine, drawTank, duration, isAwake, lineEnd, nameOf, pointedAt } from "./pictures.js";

// Virtual seconds in a real one.
const SPEEDS = [0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 3, 10];

const byId = (id) => document.getElementById(id);
const element = (tag, textContent, className = "") => Object.assign(document.createElement(tag), { textContent, className });
const speed = () => SPEEDS[byId("speed").value];
const orders = [];
let [isPlaying, pointed, refusal, logged] = [true, {}, "", ""];
let state;

async function send(order) {
  try {
    const response = await fetch("order", { method: "POST", body: JSON.stringify(order) });
    if (response.ok) state = await response.json();
    else refusal = await response.text();
  } catch {
    [isPlaying, refusal] = [false, "The simulator does not answer. Start it again, and open its address."];
  }
}

function give(order) {
  refusal = "";
  orders.push(order);
  byId("notice").textContent = "Running…";
}

// What matters most at present, and its class.
function notice(chosen) {
  if (refusal) return [refusal, "bad"];
  if (state.checks) {
    const named = (wanted) => Object.keys(state.checks).filter((check) => state.checks[check] === wanted);
    if (named("fail").length) return [`The run is over. Failed: ${named("fail").join(", ")}. See the report.`, "bad"];
    const open = named("unknown").length ? `; undecided: ${named("unknown").join(", ")}` : "";
    const scope = state.is_beyond_budget ? " With these faults only safety is judged." : "";
    return [`The run is over. ${named("pass").length} checks passed${open}.${scope}`, "good"];
  }
  if (state.events.length) return [`Now: ${state.events.join("; ")}`, ""];
  const trouble = state.world.nodes[chosen].glance?.trouble;
  return [trouble ? `${nameOf(chosen)}: ${trouble}` : "What has happened", ""];
}

function showLog() {
  const lines = [
    [0, "the nodes start", ""],
    [state.load_s, "the load ends", ""],
    ...state.world.epochs_us.map((us, before) => [us / 1e6, `epoch ${before + 2} begins`, "epoch"]),
    ...state.faults.map((fault) => [fault.from_s, fault.what, "bad"]),
  ];
  const past = lines.filter(([at]) => at <= state.world.now_us / 1e6).sort((a, b) => b[0] - a[0]);
  if (logged === `${past}`) return;
  logged = `${past}`;
  byId("log").replaceChildren();
  for (const [at, what, kind] of past) {
    byId("log").appendChild(element("li", what, kind)).prepend(element("time", `${at.toFixed(3)} s`));
  }
}

function show() {
  const { nodes, now_us, bars } = state.world;
  const chosen = byId("chosen").selectedIndex;
  const viewer = isAwake(nodes[chosen]) ? chosen : nodes.findIndex(isAwake);
  const commits = bars.reduce((sum, [count]) => sum + count, 0);
  const longest = duration(Math.max(0, ...bars.map(([, took]) => took)) / 1e3);
  const [words, kind] = notice(chosen);
  const texts = {
    clock: `${(now_us / 1e6).toFixed(6)} s`,
    play: isPlaying ? "Pause" : "Play",
    pace: speed() < 1 ? `${Math.round(1 / speed())} × slower` : `up to ${speed()} × real time`,
    viewer: viewer < 0 ? "no node is up" : `as ${nameOf(viewer)} sees it, in epoch ${nodes[viewer].glance.epoch}`,
    commits: `${commits} so far. Dots: the slowest ones, up to ${longest}. Click to go to any moment.`,
    notice: words,
  };
  for (const [id, text] of Object.entries(texts)) {
    if (byId(id).textContent !== text) byId(id).textContent = text;
  }
  byId("notice").className = kind;
  byId("heal").disabled = state.cuts.length === 0;
  byId("undo").disabled = state.clicks === 0;
  for (const button of document.querySelectorAll("[data-deed]")) {
    button.hidden = button.dataset.deed === (nodes[chosen].glance ? "restart" : "crash");
    button.disabled = (button.dataset.deed === "restart") === (nodes[chosen].glance !== null);
  }
  showLog();
  drawCluster(byId("cluster"), state, chosen, pointed);
  drawTank(byId("tank"), state, viewer);
  drawLine(byId("line"), state);
}

function listen() {
  const cluster = byId("cluster");
  cluster.onpointermove = (event) => {
    pointed = pointedAt(cluster, state.world.nodes, event.offsetX, event.offsetY);
    cluster.style.cursor = pointed.link || pointed.node >= 0 ? "pointer" : "";
    show();
  };
  cluster.onclick = (event) => {
    const { node, link } = pointedAt(cluster, state.world.nodes, event.offsetX, event.offsetY);
    if (node >= 0) byId("chosen").selectedIndex = node;
    show();
    if (link) give({ click: { link } });
  };
  byId("line").onclick = ({ offsetX, target }) => give({ seek: Math.round((offsetX / target.clientWidth) * lineEnd(state)) });
  byId("play").onclick = () => {
    isPlaying = !isPlaying;
    show();
  };
  byId("step").onclick = () => {
    isPlaying = false;
    give("step");
  };
  byId("heal").onclick = () => give({ click: "heal" });
  byId("undo").onclick = () => give("undo");
  for (const button of document.querySelectorAll("[data-deed]")) {
    button.onclick = () => give({ click: { node: [byId("chosen").selectedIndex, button.dataset.deed] } });
  }
  byId("speed").oninput = byId("chosen").onchange = window.onresize = show;
  window.onkeydown = (event) => {
    const id = { " ": "play", ArrowRight: "step" }[event.key];
    if (!id || event.target.matches("input, select")) return;
    event.preventDefault();
    byId(id).click();
  };
}

function begin() {
  const { nodes } = state.world;
  byId("name").textContent = `${state.name}, seed ${state.seed}`;
  byId("chosen").append(...nodes.map((_, node) => element("option", nameOf(node))));
  for (const [name, color] of [...CARGO, ["lost", "#ff6b7a"], ["open calls", "#e3edf7"]]) {
    byId("legend").appendChild(element("span", `● ${name}`)).style.color = color;
  }
  // At first the longest way of a frame takes about a second.
  const farthest_s = Math.max(...nodes.map((node) => node.farthest_ms)) / 1e3;
  byId("speed").value = Math.max(2, SPEEDS.findLastIndex((speed) => speed <= farthest_s));
  // Nodes begin with promises a quarter of a second ahead. At the speed for one data centre, the
  // watermark would seem to stand still for minutes.
  if (speed() < 0.01 && state.world.now_us === 0) give({ seek: 300_000 });
  listen();
  show();
}

await send({ advance: 0 });
begin();
for (let last = performance.now(); ; ) {
  const now = await new Promise(requestAnimationFrame);
  // Time in which the page was hidden, or the simulator was busy, is not made up for.
  const advance = Math.max(1, Math.round(Math.min(now - last, 250) * 1e3 * speed()));
  last = now;
  if (orders.length || (isPlaying && !state.checks)) {
    await send(orders.shift() ?? { advance });
    show();
  }
}
