// Draws the space-time diagram from the data that diagram.rs writes. Time runs to the right, in
// virtual microseconds. Each region has rows of operations, and below them a line for each node.

const byId = (id) => document.getElementById(id);
const data = JSON.parse(byId("recording").textContent);
const canvas = byId("diagram");
const pen = canvas.getContext("2d");

const [LEFT, TOP, ROW, ROWS_MAX, LANE] = [124, 58, 8, 4, 52];
const FONT = "12px system-ui, sans-serif";
const CARGO = [
  ["promises and gossip rows", "#8795a1"],
  ["transactions", "#0072b2"],
  ["catching up", "#b8a000"],
  ["decree", "#d98cc0"],
  ["epoch change", "#7b2fb0"],
];
const PHASES = {
  ok: ["ok", "#b5c4d0"],
  fail: ["failed", "#cfcfcf"],
  info: ["outcome unknown", "#f0cf8a"],
  invoke: ["never ended", "#f0cf8a"],
};
const STATIONS = [["durable", "■", -8], ["ordered", "▲", 9], ["evaluated", "●", -8]];
const [CHOSEN, RAISER, ALARM, INK] = ["#d55e00", "#008a63", "#b01c1c", "#222"];

const flights = data.flights.map(([from, to, sent, took, cargo, lost]) => ({ from, to, sent, took, cargo, lost }));
const marked = data.operations.filter((one) => one.mark !== null).sort((a, b) => a.mark - b.mark);
const bands = [];
const height = layOut();
let view = { ...data.window };
let chosen = marked.find((one) => endOf(one) >= view.start);

const nameOf = (node) => `n${node + 1}`;
const ms = (us) => `${(us / 1e3).toFixed(2)} ms`;
const span = () => view.end - view.start;
const xOf = (us) => LEFT + ((us - view.start) / span()) * (canvas.width / devicePixelRatio - LEFT);
const timeAt = (x) => view.start + ((x - LEFT) / (canvas.clientWidth - LEFT)) * span();
const yOf = (node) => data.nodes[node].y;

function endOf(operation) {
  return operation.until ?? data.window.end;
}

// Gives each node its height, and each operation for which there is room. Returns the whole height.
function layOut() {
  let y = TOP;
  data.regions.forEach((name, region) => {
    const top = y;
    y += 10;
    for (const one of marked.filter((one) => one.region === region)) {
      one.y = y + 4;
      y += 18;
    }
    const rows = [];
    for (const one of data.operations.filter((one) => one.region === region && one.mark === null)) {
      const free = rows.findIndex((end) => end <= one.from);
      const row = free < 0 ? rows.length : free;
      if (row === ROWS_MAX) continue;
      rows[row] = endOf(one);
      one.y = y + row * ROW;
    }
    y += Math.max(rows.length, 2) * ROW;
    for (const node of data.nodes.filter((node) => node.region === region)) {
      node.y = y + LANE / 2;
      y += LANE;
    }
    bands.push({ name, top, bottom: y });
  });
  return y;
}

function line([x1, y1, x2, y2], color, width = 1, dashes = []) {
  Object.assign(pen, { strokeStyle: color, lineWidth: width });
  pen.setLineDash(dashes);
  pen.beginPath();
  pen.moveTo(x1, y1);
  pen.lineTo(x2, y2);
  pen.stroke();
}

function widthOf(words) {
  pen.font = FONT;
  return pen.measureText(words).width;
}

function text(words, x, y, color = INK, textAlign = "left") {
  Object.assign(pen, { fillStyle: color, textAlign, textBaseline: "middle", font: FONT });
  pen.fillText(words, x, y);
}

// Text on a ground of its own, so that no line runs through it.
function label(words, x, y, color, ground = "#fff") {
  pen.fillStyle = ground;
  pen.fillRect(x - 2, y - 7, widthOf(words) + 4, 13);
  text(words, x, y, color);
}

function bar(from, until, y, thickness, color) {
  pen.fillStyle = color;
  pen.fillRect(xOf(from), y - thickness / 2, Math.max(xOf(until) - xOf(from) - 1, 3), thickness);
}

// A lost frame ends before it is half way.
function wayOf({ from, to, sent, took, lost }) {
  const part = lost ? 0.4 : 1;
  return [xOf(sent), yOf(from), xOf(sent + took * part), yOf(from) + (yOf(to) - yOf(from)) * part];
}

function visibleFlights() {
  const least = byId("progress").checked ? 0 : 1;
  return flights.filter((one) => one.cargo >= least && one.sent <= view.end && one.sent + one.took >= view.start);
}

function drawFlight(flight, color, width) {
  const way = wayOf(flight);
  line(way, color, width);
  if (flight.lost) text("×", way[2], way[3], ALARM, "center");
}

function drawAxis() {
  const power = 10 ** Math.floor(Math.log10(span() / 8));
  const step = [1, 2, 5, 10].map((times) => times * power).find((step) => span() / step <= 9);
  const digits = Math.max(0, 6 - Math.floor(Math.log10(step)));
  for (let at = Math.ceil(view.start / step) * step; at < view.end; at += step) {
    line([xOf(at), 4, xOf(at), height], "#00000012");
    const words = `${(at / 1e6).toFixed(digits)} s`;
    const room = Math.min(xOf(at + step), canvas.clientWidth) - xOf(at);
    if (widthOf(words) + 6 < room) text(words, xOf(at) + 3, 11, "#555");
  }
}

function drawMoments() {
  const moments = [
    ...data.epochs.map((at, before) => [at, `epoch ${before + 2}`, CARGO[4][1]]),
    ...data.faults.map((fault) => [fault.from_s * 1e6, fault.what, ALARM]),
  ];
  const visible = moments.filter(([at]) => at >= view.start && at <= view.end).sort((a, b) => a[0] - b[0]);
  const taken = [0, 0];
  const labels = [];
  for (const [at, what, color] of visible) {
    const x = Math.min(xOf(at) + 4, canvas.clientWidth - widthOf(what) - 4);
    const row = taken.findIndex((right) => right < x);
    line([xOf(at), row < 0 ? TOP : 26 + row * 15, xOf(at), height], color, 1, [4, 3]);
    if (row < 0) continue;
    labels.push([what, x, 32 + row * 15, color]);
    taken[row] = x + widthOf(what) + 8;
  }
  if (data.moment !== null) line([xOf(data.moment), 20, xOf(data.moment), height], ALARM, 2);
  labels.forEach((one) => label(...one));
}

// The more frames of a kind there are, the fainter each is.
function drawFlights() {
  const visible = visibleFlights();
  CARGO.forEach(([, color], cargo) => {
    const some = visible.filter((one) => one.cargo === cargo);
    pen.globalAlpha = Math.max(0.015, Math.min([0.35, 0.35, 0.6, 0.5, 0.8][cargo], 90 / some.length));
    some.forEach((one) => drawFlight(one, color, 1));
  });
  pen.globalAlpha = 1;
}

function drawNodes() {
  for (const { y, absences } of data.nodes) {
    line([LEFT, y, xOf(view.end), y], INK, 1.5);
    for (const [from, until, what] of absences.filter(([, until]) => until > view.start)) {
      bar(from, until, y, 14, what === "down" ? "#f3c4c4" : "#fbe3a8");
      const x = Math.max(xOf(from), LEFT) + 5;
      if (x + widthOf(what) < xOf(until)) text(what, x, y);
    }
  }
}

function drawOperations() {
  for (const one of data.operations.filter((one) => one.y && endOf(one) >= view.start)) {
    const color = one === chosen ? CHOSEN : one.mark === null ? PHASES[one.phase][1] : INK;
    bar(one.from, endOf(one), one.y, one.mark === null ? ROW - 2 : 13, color);
  }
}

// Names each marked operation inside its bar, or else on the side that has room.
function drawMarks() {
  for (const one of marked.filter((one) => endOf(one) >= view.start && one.from <= view.end)) {
    const words = `T${one.mark} ${one.name}`;
    const color = one === chosen ? CHOSEN : INK;
    const left = Math.max(xOf(one.from), LEFT);
    const right = Math.min(xOf(endOf(one)), canvas.clientWidth);
    const needed = widthOf(words) + 10;
    if (right - left > needed) label(words, left + 4, one.y + 0.5, "#fff", color);
    else if (right + needed < canvas.clientWidth) label(words, right + 7, one.y + 0.5, color);
    else label(words, left - needed + 3, one.y + 0.5, color);
  }
}

function drawCalls({ calls, y }, color) {
  for (const { node, sent_us, arrived_us, answered_us, returned_us } of calls) {
    if (arrived_us) line([xOf(sent_us), y, xOf(arrived_us), yOf(node)], color, 1.5, [3, 2]);
    if (returned_us) line([xOf(answered_us ?? returned_us), yOf(node), xOf(returned_us), y], color, 1.5, [3, 2]);
  }
}

// The frame with which the watermark of a node passed the chosen transaction, if a frame did that.
function raiserAt(node) {
  return flights.find((one) => one.to === node && !one.lost && one.sent + one.took === chosen.stations[node].input);
}

function drawChosen() {
  drawCalls(chosen, CHOSEN);
  chosen.carriers?.forEach((number) => drawFlight(flights[number], CHOSEN, 2));
  chosen.stations.forEach((station, node) => {
    const raiser = raiserAt(node);
    if (raiser) drawFlight(raiser, RAISER, 2);
    for (const [key, sign, drop] of STATIONS.filter(([key]) => station[key])) {
      text(sign, xOf(station[key]), yOf(node) + drop, key === "durable" ? CHOSEN : RAISER, "center");
    }
  });
}

function draw() {
  canvas.style.height = `${height}px`;
  Object.assign(canvas, { width: canvas.clientWidth * devicePixelRatio, height: height * devicePixelRatio });
  pen.scale(devicePixelRatio, devicePixelRatio);
  bands.forEach(({ name, top, bottom }, number) => {
    pen.fillStyle = number % 2 ? "#fff" : "#f6f8fa";
    pen.fillRect(0, top, canvas.clientWidth, bottom - top);
    text(name, 8, top + 14, "#555");
  });
  data.nodes.forEach(({ y }, node) => text(nameOf(node), LEFT - 8, y, INK, "right"));
  pen.rect(LEFT, 0, canvas.clientWidth, height);
  pen.clip();
  drawAxis();
  drawFlights();
  drawNodes();
  drawMoments();
  drawOperations();
  marked.filter((one) => one !== chosen).forEach((one) => drawCalls(one, INK));
  if (chosen) drawChosen();
  drawMarks();
}

function describe(one) {
  const mark = one.mark === null ? "" : `T${one.mark}: `;
  const took = one.until === null ? "" : ` after ${ms(one.until - one.from)}`;
  const stamp = one.stamp_ms > 0 ? `, timestamp ${(one.stamp_ms / 1e3).toFixed(3)} s` : "";
  return `${mark}${one.name} from ${data.regions[one.region]} (entry ${one.entry}): ${PHASES[one.phase][0]}${took}${stamp}`;
}

// What happened to the chosen operation, as moments with words.
function story() {
  const steps = chosen.calls.flatMap((call) => [
    [call.sent_us, `the client calls ${nameOf(call.node)}`],
    [call.returned_us, `the client has the answer of ${nameOf(call.node)}: ${call.answer}`],
  ]);
  chosen.stations.forEach(({ durable, ordered, evaluated, waited_for }, node) => {
    const raiser = raiserAt(node);
    const by = raiser ? `, by a frame from ${nameOf(raiser.from)}` : "";
    const last = waited_for === null ? "" : `; it waited last for the stream of ${nameOf(waited_for)}`;
    steps.push([durable, `■ on the disk of ${nameOf(node)}`]);
    steps.push([ordered, `▲ the watermark of ${nameOf(node)} passes it${by}${last}`]);
    if (chosen.calls.some((call) => call.node === node)) steps.push([evaluated, `● ${nameOf(node)} has evaluated up to it`]);
  });
  if (chosen.from < data.window.start) {
    steps.push([data.window.start, `the recording begins; for the time before, use --around ${chosen.from / 1e6}s`]);
  }
  return steps.filter(([at]) => at !== null).sort((a, b) => a[0] - b[0]);
}

function choose(operation) {
  chosen = operation;
  const table = byId("story");
  table.replaceChildren();
  table.createCaption().textContent = describe(chosen);
  for (const [at, what] of story()) {
    const row = table.insertRow();
    for (const words of [ms(at - chosen.from), what]) row.insertCell().textContent = words;
  }
  draw();
}

function show(start, length) {
  start = Math.max(data.window.start, Math.min(start, data.window.end - length));
  view = { start, end: Math.min(start + length, data.window.end) };
  draw();
}

function zoom(factor, at = view.start + span() / 2) {
  const length = Math.max(20, span() * factor);
  show(at - ((at - view.start) * length) / span(), length);
}

function operationAt({ offsetX: x, offsetY: y }) {
  const isNear = (one) => Math.abs(one.y - y) <= (one.mark === null ? ROW / 2 : ROW);
  return data.operations.find((one) => isNear(one) && xOf(one.from) - 2 <= x && x <= xOf(endOf(one)) + 3);
}

function describeFlightAt({ offsetX: x, offsetY: y }) {
  const near = visibleFlights().filter((one) => {
    const [x1, y1, x2, y2] = wayOf(one);
    const part = (y - y1) / (y2 - y1);
    return part >= 0 && part <= 1 && Math.abs(x1 + (x2 - x1) * part - x) < 3;
  });
  const one = near.sort((a, b) => b.cargo - a.cargo)[0];
  if (!one) return undefined;
  const fate = one.lost ? "lost" : `${ms(one.took)} on its way`;
  return `${nameOf(one.from)} to ${nameOf(one.to)}: ${CARGO[one.cargo][0]}; sent at ${one.sent / 1e6} s, ${fate}`;
}

function append(id, tag, textContent) {
  return byId(id).appendChild(Object.assign(document.createElement(tag), { textContent }));
}

const help = `Turn the wheel to zoom, drag to move, and click on a bar to follow its operation. The bars are
  ${data.operations.filter((one) => one.y).length} of the ${data.operations_all} operations of this time.`;
let drag;
canvas.onpointerdown = (event) => {
  drag = { x: event.offsetX, at: timeAt(event.offsetX) };
  canvas.setPointerCapture(event.pointerId);
};
canvas.onpointermove = (event) => {
  if (drag) return show(view.start + drag.at - timeAt(event.offsetX), span());
  const operation = operationAt(event);
  canvas.style.cursor = operation ? "pointer" : "";
  byId("pointed").textContent = operation ? describe(operation) : (describeFlightAt(event) ?? help);
};
canvas.onpointerup = (event) => {
  const operation = Math.abs(event.offsetX - drag?.x) < 4 && operationAt(event);
  if (operation) choose(operation);
};
canvas.onlostpointercapture = () => (drag = undefined);
canvas.onwheel = (event) => {
  // When everything is shown, the wheel scrolls the page on.
  if (event.deltaY > 0 && span() >= data.window.end - data.window.start) return;
  event.preventDefault();
  zoom(Math.exp(event.deltaY / 400), timeAt(event.offsetX));
};
byId("zoom-in").onclick = () => zoom(0.5);
byId("zoom-out").onclick = () => zoom(2);
byId("zoom-all").onclick = () => show(0, Infinity);
byId("progress").onchange = window.onresize = draw;
byId("pointed").textContent = help;
marked.forEach((one) => (append("marks", "button", `T${one.mark}`).onclick = () => choose(one)));
for (const [words, color] of [
  ...CARGO.map(([name, color]) => [`╲ ${name}`, color]),
  ["× lost", ALARM],
  ["╲ the chosen transaction", CHOSEN],
  ["■ durable", CHOSEN],
  ["╲▲ the watermark passes it", RAISER],
  ["● evaluated", RAISER],
]) {
  append("legend", "span", words).style.color = color;
  byId("legend").append(" ");
}
if (chosen) choose(chosen);
else draw();
