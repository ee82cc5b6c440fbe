// Uses the generated client. tsc fails unless each line behind an expected error has one.

import { Failed, Plimsoll } from "plimsoll";

import { type Api, type Body, Client, type Post } from "./api.js";

function same<T>(found: T, expected: NoInfer<T>): void {
  const [one, other] = [JSON.stringify(found), JSON.stringify(expected)];
  if (one !== other) throw new Error(`${one} is not ${other}`);
}

export async function right(node: string): Promise<void> {
  const db = new Client([node], { deadlineMs: 90_000 });
  const body: Body = { Quote: { of: 'it\'s "gone"\n\\ */ é' } };
  const post: Post = await db.call("forum.publish", { room: "ts", from: "ann", body });
  await db.call("forum.publish", { room: "ts", from: "bob", body: post.body });
  same([post.number + 1, post.ip, post.votes["5"]], [2, "127.0.0.1", 1]);
  await db.call('forum."fill"', { key: new Uint8Array([254]), quarters: 1 });

  const wide = await db.call("forum.double", { number: -(10n ** 20n) });
  same(await db.call("forum.double@2", { number: wide }), "-400000000000000000000");
  same(await db.call("forum.double@1", { small: 2 }), 4);

  const first = await db.query("forum.history", { room: "ts", size: 1 });
  const second = await db.query("forum.history", { room: "ts", size: 1, after: first.next }, "strict");
  same(second.rows.map(([, row]) => row.from), ["bob"]);
  same((await db.query("forum.title")).length, 5);
  for await (const title of db.live("forum.title")) if (title.startsWith("F")) break;

  const row = (await db.scan(["ts"], { table: "posts" }).next()).value?.[1];
  same(row?.ip, [127, 0, 0, 1]);
  same(row?.votes, [[5, 1]]);
  const count = async (room: string) => (await db.scan([room], { table: "counts" }).next()).value![1];
  await db.putRow("counts", "ts copy", await count("ts"));
  same([...(await count("ts copy"))], [2, 0, 0, 0, 0, 0, 0, 0]);

  await db.putRow("posts", ["ts/..", 7], { ...row!, room: "ts/..", number: 7 });
  await db.updateRow("posts", ["ts/..", 7], { from: "cy" });
  const written = (await db.scan(["cy", "ts/.."], { table: "posts", index: "posts.by-from" }).next()).value?.[1];
  same([written?.ip, written?.votes, written?.created === row?.created], [row?.ip, row?.votes, true]);
  same(await db.updateRow("posts", ["ts", 7], {}).catch((error: unknown) => error instanceof Failed && error.status), 404);

  const long = { room: "ts", from: "ann", body: { Text: "far too long" } };
  const refusal = db.refusal("forum.publish", await db.call("forum.publish", long).catch((error: unknown) => error));
  same(typeof refusal === "object" && "TooLong" in refusal && refusal.TooLong.most, 10);

  const misspelt = { room: "ts", size: 1, aftr: first.next };
  same(await db.query("forum.history", misspelt).catch((error: unknown) => error instanceof Failed && error.status), 400);
  const plain = new Plimsoll<Api>([node]).query("forum.history", misspelt);
  same(await plain.catch((error: unknown) => error instanceof Failed && error.status), 400);
  await consume(db);
}

async function consume(db: Client): Promise<void> {
  await db.call("forum.pin", { ids: [1, 2], text: "ts", seconds: 9999 });
  const feed = db.consume("board", null);
  const first = (await feed.next()).value!;
  same([first.startsOver, first.follows(null)], [true, true]);
  same(first.rows.map(([key, row]) => row.text.repeat(key)), ["ts", "tsts"]);
  await first.acknowledge();
  await db.call("forum.pin", { ids: [1], seconds: 0 });
  const rival = db.consume("board", first.mark);
  const second = (await rival.next()).value!;
  same([second.rows, second.deleted, second.startsOver], [[], [1], false]);
  same([second.follows(first.mark), first.follows(second.mark)], [true, false]);
  await second.acknowledge();
  same(await feed.next().catch((error: unknown) => error instanceof Failed && error.status), 409);
  same((await Promise.all([rival.next(), rival.return()]))[0].done, true);
}

export async function untyped(db: Plimsoll, name: string): Promise<number> {
  (await db.call<any>(name, {})).anything();
  (await db.query<any>(name)).anything();
  db.subscribe<string>(name, null, ({ output }) => output?.length);
  db.scan<string, number>([], { table: name, index: name });
  await db.updateRow(name, 1, { anything: await db.putRow(name, 1, 2) });
  const inferred: number = await db.call(name, 1);
  return inferred + (await db.query<string>(name)).length;
}

export class Logging extends Plimsoll {
  override call<Output = unknown>(thunk: string, args: unknown, id?: string): Promise<Output> {
    return super.call<Output>(thunk, args, id);
  }
}

export async function wrong(db: Plimsoll<Api>, error: unknown): Promise<void> {
  db.subscribe("forum.title", {}, ({ output }) => output?.length);
  db.scan([], { table: "posts", index: "posts.by-from" });
  // @ts-expect-error
  await db.call("forum.duble", { number: 1 });
  // @ts-expect-error
  await db.call("forum.title", {});
  // @ts-expect-error
  await db.call("forum.double", { small: 1 });
  // @ts-expect-error
  await db.call("forum.publish", { room: "ts", from: "ann", body: { Text: 1 } });
  // @ts-expect-error
  await db.query("forum.history");
  // @ts-expect-error
  await db.query("forum.history", { room: "ts", size: 1, aftr: null });
  // @ts-expect-error
  (await db.query("forum.history", { room: "ts", size: 1 })).next.length;
  // @ts-expect-error
  (await db.call("forum.double@1", { small: 1 })).length;
  // @ts-expect-error
  db.live("forum.title", { room: "ts" });
  // @ts-expect-error
  db.subscribe("forum.title", {}, ({ output }) => output?.rows);
  // @ts-expect-error
  db.scan([], { table: "post" });
  // @ts-expect-error
  db.scan([], { table: "posts", index: "posts.to" });
  // @ts-expect-error
  db.consume("bored", null);
  // @ts-expect-error
  await db.putRow("notices", 1, { id: 1 });
  // @ts-expect-error
  await db.updateRow("notices", 1, { txt: "" });
  // @ts-expect-error
  (await db.consume("board", null).next()).value?.rows[0][1].title;
  // @ts-expect-error
  db.refusal("forum.publish", error) === "Shut";
}
