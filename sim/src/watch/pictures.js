// The three pictures of `watch`: the cluster, the watermark and the time line. Each is drawn from
// the state that the simulator has sent, see live.rs. Nothing is simulated here.

export const CARGO = [
  ["promises and rows", "#5b7fa6", 1.2],
  ["transactions", "#ffd166", 3.2],
  ["catching up", "#6ee7b7", 3],
  ["decree", "#f5a3d7", 2],
  ["vote", "#d59bff", 5],
];
const [INK, FAINT, GRID, PANEL, WATER, BAD] = ["#e3edf7", "#8fa6bd", "#1a2f47", "#0c1b2d", "#4cc9f0", "#ff6b7a"];
const [GOLD, VIOLET, SHORE] = [CARGO[1][1], CARGO[4][1], "#ff9f5a"];

export const nameOf = (node) => `n${node + 1}`;
export const isAwake = (node) => node.glance !== null && !node.glance.is_paused;
export const duration = (ms) => (ms >= 1e3 ? `${(ms / 1e3).toFixed(1)} s` : `${ms.toFixed(ms < 10 ? 1 : 0)} ms`);
const behind = (ms) => (ms < 0 ? `${duration(-ms)} ahead` : `${duration(ms)} behind`);
const clamp = (value, low, high) => Math.max(low, Math.min(high, value));

// An empty canvas, with the few shapes that the pictures need.
class Sheet {
  constructor(canvas) {
    [this.width, this.height] = [canvas.clientWidth, canvas.clientHeight];
    [canvas.width, canvas.height] = [this.width * devicePixelRatio, this.height * devicePixelRatio];
    this.pen = canvas.getContext("2d");
    this.pen.scale(devicePixelRatio, devicePixelRatio);
  }

  line(from, to, strokeStyle, lineWidth = 1, dashes = []) {
    const pen = Object.assign(this.pen, { strokeStyle, lineWidth });
    pen.setLineDash(dashes);
    pen.beginPath();
    pen.moveTo(...from);
    pen.lineTo(...to);
    pen.stroke();
  }

  dot([x, y], radius, fillStyle) {
    const pen = Object.assign(this.pen, { fillStyle });
    pen.beginPath();
    pen.arc(x, y, radius, 0, 2 * Math.PI);
    pen.fill();
  }

  box(x, y, width, height, fillStyle) {
    Object.assign(this.pen, { fillStyle }).fillRect(x, y, width, height);
  }

  text(words, [x, y], fillStyle, textAlign = "center", size = "12px") {
    const font = `${size} system-ui, sans-serif`;
    Object.assign(this.pen, { fillStyle, textAlign, font, textBaseline: "middle" }).fillText(words, x, y);
  }
}

// Round numbers between two others, at most `count`.
function ticks(from, until, count) {
  const power = 10 ** Math.floor(Math.log10((until - from) / count));
  const step = [1, 2, 5, 10].map((times) => times * power).find((step) => (until - from) / step <= count);
  const first = Math.ceil(Math.max(from, 0) / step);
  return Array.from({ length: Math.floor(until / step) - first + 1 }, (_, number) => (first + number) * step);
}

// The nodes stand on an ellipse, those of a region side by side.
function places(canvas, nodes) {
  const regions = [...new Set(nodes.map((node) => node.region))];
  const order = regions.flatMap((region) => nodes.filter((node) => node.region === region));
  const gap = regions.length > 1 ? 0.6 : 0;
  const turn = (node) => (order.indexOf(node) + gap * regions.indexOf(node.region)) / (nodes.length + gap * regions.length);
  const angles = nodes.map((node) => 2 * Math.PI * turn(node));
  const depth = Math.max(1, ...angles.map((angle) => 1 - Math.cos(angle)));
  const [middle, height] = [canvas.clientWidth / 2, canvas.clientHeight - 124];
  const radius = Math.min(Math.max(middle - 150, middle * 0.6), height * 0.75);
  return angles.map((angle) => [middle + radius * Math.sin(angle), 62 + (height * (1 - Math.cos(angle))) / depth]);
}

const pairs = (nodes) => nodes.flatMap((_, one) => nodes.slice(0, one).map((_, other) => [other, one]));
const radiusOf = (nodes) => (nodes.length > 12 ? 15 : 23);

// The point at a part of a way, and some pixels to the right of it.
function along([x1, y1], [x2, y2], part, aside = 0) {
  const side = aside / Math.hypot(x2 - x1, y2 - y1);
  return [x1 + (x2 - x1) * part - (y2 - y1) * side, y1 + (y2 - y1) * part + (x2 - x1) * side];
}

// The node or the link at a point of the cluster's picture.
export function pointedAt(canvas, nodes, x, y) {
  const at = places(canvas, nodes);
  const distance = ([px, py]) => Math.hypot(px - x, py - y);
  const node = at.findIndex((place) => distance(place) < radiusOf(nodes) + 8);
  if (node >= 0) return { node };
  const away = ([one, other]) => {
    const [[x1, y1], [x2, y2]] = [at[one], at[other]];
    const part = ((x - x1) * (x2 - x1) + (y - y1) * (y2 - y1)) / ((x2 - x1) ** 2 + (y2 - y1) ** 2);
    return distance(along(at[one], at[other], clamp(part, 0, 1)));
  };
  return { link: pairs(nodes).filter((link) => away(link) < 8).sort((a, b) => away(a) - away(b))[0] };
}

export function drawCluster(canvas, { world, cuts }, chosen, pointed) {
  const sheet = new Sheet(canvas);
  const at = places(canvas, world.nodes);
  for (const link of pairs(world.nodes)) {
    const ends = link.map((node) => at[node]);
    const isCut = cuts.some((cut) => link.every((node) => cut.includes(node)));
    if (`${link}` === `${pointed.link}`) sheet.line(...ends, `${WATER}30`, 14);
    sheet.line(...ends, isCut ? `${BAD}aa` : GRID, 1, isCut ? [5, 5] : []);
  }
  const isCrowded = world.flights.filter((flight) => flight[4] === 1).length > 150;
  for (const [from, to, sent, took, cargo, lost] of world.flights) {
    const part = (world.now_us - sent) / Math.max(took, 1);
    const [point, [, color, size]] = [along(at[from], at[to], part, 4), CARGO[cargo]];
    const radius = isCrowded && cargo === 1 ? 1.8 : size;
    // A lost frame fades before it is half way.
    sheet.pen.globalAlpha = lost ? clamp(2.5 - part * 5, 0, 1) : 1;
    if (radius > 2) sheet.dot(point, radius * 2.2, `${color}28`);
    sheet.dot(point, radius, lost ? BAD : color);
  }
  sheet.pen.globalAlpha = 1;
  sheet.dot(at[chosen], radiusOf(world.nodes) + 7, "#ffffff38");
  at.forEach((place, number) => drawNode(sheet, world, number, place));
  sheet.text(`${world.flights_all} frames on their way`, [0, 10], FAINT, "left");
}

function drawNode(sheet, world, number, [x, y]) {
  const { glance, region } = world.nodes[number];
  const radius = radiusOf(world.nodes);
  const [color, words] = standing(glance, number, world.now_us / 1e3);
  sheet.dot([x, y], radius, color);
  sheet.dot([x, y], radius - 3, glance ? "#12304d" : "#35161f");
  sheet.text(nameOf(number), [x, y + 1], INK, "center", `600 ${radius * 0.65}px`);
  if (isAwake({ glance }) && glance.calls_open > 0) {
    const badge = [x + radius, y - radius * 0.6];
    sheet.dot(badge, 10, INK);
    sheet.text(glance.calls_open, badge, PANEL, "center", "600 10px");
  }
  if (world.nodes.length > 12) return;
  // The words stand outside of the ellipse: beside the node, or above or below it.
  const isAside = sheet.width > 700 && Math.abs(y - sheet.height / 2) < (sheet.height / 2 - 62) * 0.8;
  const middle = isAside ? x + Math.sign(x - sheet.width / 2) * (radius + 64) : x;
  const top = isAside ? y - 7 : y < sheet.height / 2 ? y - radius - 30 : y + radius + 16;
  [[region, INK], [words, color]].forEach(([label, ink], row) => {
    sheet.text(label, [middle, top + row * 15], ink);
  });
}

function standing(glance, number, now) {
  if (!glance) return [BAD, "down"];
  if (glance.is_paused) return [INK, "frozen"];
  if (glance.trouble) return [SHORE, "not serving"];
  const coordinates = glance.streams.some(([of]) => of === number);
  return coordinates ? [WATER, behind(now - glance.watermark_ms)] : [FAINT, "not coordinating"];
}

// The times that the watermark's picture shows, in milliseconds. They stay until the present nears
// the top, so that the water is seen to rise.
const camera = { top: 0, goal: 0, depth: 1 };

function aim(high, low, nodes) {
  const usual = Math.max(12, 6 * Math.max(...nodes.map((node) => node.farthest_ms)));
  camera.depth = Math.max(usual, (high - low) * 1.8, camera.depth * 0.93);
  const room = (top) => (top - high) / camera.depth;
  if (room(camera.goal) < 0.08 || room(camera.goal) > 0.41) camera.goal = high + camera.depth * 0.4;
  camera.top = high + camera.depth * clamp(room(camera.top + (camera.goal - camera.top) * 0.2), 0.05, 0.4);
}

export function drawTank(canvas, { world }, viewer) {
  const sheet = new Sheet(canvas);
  if (viewer < 0) return;
  const { glance, waits_for } = world.nodes[viewer];
  const [now, left, floor] = [world.now_us / 1e3, 62, sheet.height - 36];
  aim(Math.max(now, glance.watermark_ms), Math.min(now, glance.watermark_ms), world.nodes);
  const yOf = (ms) => clamp(((camera.top - ms) / camera.depth) * floor, 0, floor);
  const across = (y, ...style) => sheet.line([left, y], [sheet.width, y], ...style);
  for (const ms of ticks(camera.top - camera.depth, camera.top - camera.depth / 50, 8)) {
    across(yOf(ms), GRID);
    sheet.text(`${(ms / 1e3).toFixed(3)} s`, [left - 6, yOf(ms)], FAINT, "right", "11px");
  }
  const [lane, level] = [(sheet.width - left) / world.nodes.length, yOf(glance.watermark_ms)];
  const [xOf, width] = [(node) => left + (node + 0.5) * lane, Math.min(lane * 0.6, 54)];
  const streams = new Map(glance.streams);
  world.nodes.forEach((_, node) => {
    const [x, reached, color] = [xOf(node), streams.get(node), node === waits_for ? SHORE : INK];
    const remark = !streams.has(node) ? "out" : node === waits_for ? "lowest" : reached > now ? "ahead" : "";
    sheet.text(lane < 28 ? node + 1 : nameOf(node), [x, floor + 13], streams.has(node) ? color : FAINT);
    if (lane >= 36) sheet.text(remark, [x, floor + 28], node === waits_for ? SHORE : FAINT, "center", "11px");
    if (!streams.has(node)) return;
    sheet.box(x - width / 2, yOf(reached), width, floor - yOf(reached), node === waits_for ? "#a85a24" : "#29425f");
    sheet.box(x - width / 2, yOf(reached) - 3, width, 3, color);
  });
  const water = sheet.pen.createLinearGradient(0, level, 0, floor + 1);
  water.addColorStop(0, "#2aa7e070");
  water.addColorStop(1, "#0b4a8cb0");
  sheet.box(left, level, sheet.width, floor - level, water);
  across(level, WATER, 2);
  const records = world.records.filter(([node, ms]) => streams.has(node) && yOf(ms) > 0 && yOf(ms) < floor);
  for (const [node, ms] of records) {
    // Records of nearly the same time stand side by side.
    const aside = Math.sin(ms * 1e7) * width * 0.35;
    sheet.dot([xOf(node) + aside, yOf(ms)], records.length > 150 ? 1.8 : 3.5, ms <= glance.watermark_ms ? "#c9f1ff" : GOLD);
  }
  across(yOf(now), INK, 1, [4, 4]);
  sheet.text("now", [left + 4, yOf(now) - 10], INK, "left");
  sheet.box(0, level - 9, left, 18, WATER);
  sheet.text(`${(glance.watermark_ms / 1e3).toFixed(3)} s`, [left - 5, level + 1], PANEL, "right", "600 11px");
}

// The moment at the right edge of the time line, in microseconds.
export const lineEnd = ({ world, load_s }) => Math.max(load_s * 1.03e6, world.now_us * 1.01, 1e3);

export function drawLine(canvas, state) {
  const sheet = new Sheet(canvas);
  const { bars, bar_us, epochs_us, now_us } = state.world;
  const [xOf, floor] = [(us) => (us / lineEnd(state)) * sheet.width, sheet.height - 16];
  state.faults.forEach(({ from_s, until_s }, number) => {
    const width = until_s === null ? sheet.width : Math.max(2, xOf((until_s - from_s) * 1e6));
    sheet.box(xOf(from_s * 1e6), (number % 4) * 4, width, 3, `${BAD}aa`);
  });
  const [most, longest] = [0, 1].map((part) => Math.max(1, ...bars.map((bar) => bar[part])));
  bars.forEach(([commits, took], number) => {
    sheet.box(xOf(number * bar_us), floor, xOf(bar_us) * 0.8, (-commits / most) * (floor - 20), `${WATER}90`);
    if (commits) sheet.dot([xOf((number + 0.4) * bar_us), floor - (took / longest) * (floor - 20)], 1.6, GOLD);
  });
  epochs_us.forEach((us) => sheet.line([xOf(us), 0], [xOf(us), floor], VIOLET));
  sheet.line([0, floor], [sheet.width, floor], GRID);
  ticks(0, lineEnd(state) * 0.95, 10).forEach((us) => sheet.text(`${us / 1e6} s`, [xOf(us), floor + 10], FAINT, "left"));
  sheet.line([xOf(now_us), 0], [xOf(now_us), floor], INK, 2);
}
