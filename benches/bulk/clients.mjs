// The TypeScript client's part of `clients`: node clients.mjs ORIGIN...

import http from "node:http";

import { Plimsoll } from "../../clients/javascript/plimsoll.js";

const CALLS = 2560;
const AT_ONCE = 32;
// As a multiple of the floor.
const LIMIT = 3.5;

const origins = process.argv.slice(2);
const db = new Plimsoll(origins);
const { hostname: host, port } = new URL(origins[0]);
const agent = new http.Agent({ keepAlive: true });

function request(method, body) {
  return new Promise((resolve, reject) => {
    const read = (response) => {
      const parts = [];
      response.on("data", (part) => parts.push(part)).on("end", () => resolve(Buffer.concat(parts)));
    };
    http.request({ host, port, path: "/v1/kv/key", method, agent }, read).on("error", reject).end(body);
  });
}

async function microseconds(call) {
  const callSome = async () => {
    for (let count = 0; count < CALLS / AT_ONCE; count++) await call();
  };
  const began = process.cpuUsage();
  await Promise.all(Array.from({ length: AT_ONCE }, callSome));
  const { user, system } = process.cpuUsage(began);
  return (user + system) / CALLS;
}

async function timesFloor(name, ours, floor) {
  const turns = [];
  for (let turn = 0; turn < 4; turn++) turns.push([await microseconds(ours), await microseconds(floor)]);
  // The first turn warms up.
  const median = (side) => turns.slice(1).map((turn) => turn[side]).sort((a, b) => a - b)[1];
  const [own, least] = [median(0), median(1)];
  console.log(`typescript.${name}_${AT_ONCE} ${own.toFixed(0)} ${least.toFixed(0)} ${(own / least).toFixed(2)}`);
  return own / least;
}

if (new TextDecoder().decode(await db.get("key")) !== "value") throw new Error("the value is wrong");
const ratios = [
  await timesFloor("get", () => db.get("key"), () => request("GET")),
  await timesFloor("put", () => db.put("key", "value"), () => request("PUT", "value")),
];
const isOver = Math.max(...ratios) > LIMIT;
if (isOver) console.error(`a call of the TypeScript client costs more than ${LIMIT} times the floor`);
process.exit(isOver ? 1 : 0);
