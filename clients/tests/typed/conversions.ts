// Uses a client of `generate typescript`.

import { Client, type Sensor, type SensorRow } from "./sensors.js";

function same<T>(found: T, expected: NoInfer<T>): void {
  const shown = (value: T) => JSON.stringify(value, (_, part) => (typeof part === "number" ? [String(part)] : part));
  if (shown(found) !== shown(expected)) throw new Error(`${shown(found)} is not ${shown(expected)}`);
}

function sensor(id: string, last: number): Sensor {
  return { id, limit: null, post: { Above: [id, { Pole: { height: NaN } }] }, readings: [1.5, NaN, last] };
}

const sorted = ({ id, limit = null, post, readings }: SensorRow): Sensor => ({ id, limit, post, readings });

export async function check(node: string): Promise<void> {
  const db = new Client([node], { deadlineMs: 90_000 });
  // The stored bytes of the first are valid UTF-8, so a node shows them as text.
  const ids = ["41414141-4141-4141-4141-414141414141", "ff98f0c0-0000-7000-8000-000000000000"] as const;
  for (const id of ids) same(sorted(await db.call("sensors.mount", { id })), sensor(id, NaN));

  const rows: [string, Sensor][] = [];
  for await (const [id, row] of db.scan([], { table: "sensors" })) rows.push([id, sorted(row)]);
  same(rows, ids.map((id) => [id, sensor(id, -Infinity)]));

  const error = await db.call("sensors.mount", { id: ids[1] }).catch((error: unknown) => error);
  same(db.refusal("sensors.mount", error), { Twice: ids[1] });

  same(await db.query("sensors.mean"), NaN);
  const stop = await new Promise<() => void>((done) => {
    const stop = db.subscribe("sensors.mean", {}, ({ output }) => Number.isNaN(output) && done(stop));
  });
  stop();
  const means = db.live("sensors.mean");
  same((await means.next()).value, NaN);
  same((await Promise.all([means.next(), means.return()]))[0].done, true);

  const feed = db.consume("mounted", null);
  const first = (await feed.next()).value!;
  same(first.rows.map(([id, row]) => [id, sorted(row)]), rows);
  await first.acknowledge();
  await db.call("sensors.unmount", { id: ids[1] });
  same((await feed.next()).value?.deleted, [ids[1]]);
  await feed.return();

  const bill = { sent: new Date(0).toISOString(), payer: "SMITH", amount: "12345678901234567.89" };
  const charged = await db.call("sensors.charge", { bill, fee: 0.01 });
  same([charged.sent, charged.amount], ["1970-01-01T00:00:00.000000001Z", "12345678901234567.90"]);
  const bills = (startingWith: string) => db.scan([], { table: "bills", index: "bills.by-payer", startingWith });
  same((await bills("SM").next()).value?.[0], charged.sent);
  same((await bills("SN").next()).done, true);

  const [payer, total] = (await db.scan([], { table: "bills.amount-by-payer" }).next()).value!;
  same([payer, total.count, Number(total.sum)], ["SMITH", 1, Number(charged.amount)]);
}

export async function wrong(db: Client): Promise<void> {
  // @ts-expect-error
  await db.putRow("bills.amount-by-payer", "SMITH", { count: 0, sum: "0" });
  // @ts-expect-error
  await db.updateRow("bills.amount-by-payer", "SMITH", { count: 0 });
}
