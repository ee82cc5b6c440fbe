// Generated from clients/javascript/src by `bash .ci/run client_bundle`. Do not edit.
/**
 * A client for Plimsoll's HTTP API.
 *
 *     const bank = new Plimsoll(["http://127.0.0.1:7480", "http://127.0.0.1:7481"]);
 *     await bank.put("greeting", "hello");
 *     await bank.call("bank.transfer", { from: "ann", to: "bob", amount: 30 });
 *
 * When a node fails or is slow, the request also goes to the next one. A transaction keeps its id,
 * so it takes effect at most once however often it is sent.
 */
/** A key or value in a result: text, or the digits of bytes that are not UTF-8. */
export type Bytes = string | {
    hex: string;
};
/** A key or value as an argument. Text is stored as UTF-8. */
export type Data = Bytes | Uint8Array;
/** A date, as in `2022-06-01`. */
export type IsoDate = string;
/** A time of day, as in `12:00:00`. */
export type IsoTime = string;
/** A date and time in no time zone, as in `2022-06-01T12:00:00`. */
export type IsoDateTime = string;
/** An instant, as in `2022-06-01T12:00:00Z`. It may have nanoseconds, which a `Date` would lose. */
export type IsoInstant = string;
/** The digits of a decimal, as in `4.90`, which a `number` might round. */
export type Decimal = string;
/** A write that a watch reports. The value is null if the key was deleted. */
export interface Change {
    timestamp: string;
    key: Bytes;
    value: Bytes | null;
}
export type Operation = {
    get: {
        key: Data;
    };
} | {
    put: {
        key: Data;
        value: Data;
    };
} | {
    delete: {
        key: Data;
    };
} | {
    add: {
        key: Data;
        number: number | bigint;
    };
} | {
    expect: {
        key: Data;
        value: Data | null;
    };
};
/** A value for `get`, the sum for `add`, and a boolean otherwise. */
export type OperationResult = Bytes | null | number | bigint | boolean;
/** What is known of a transaction. `output` is in the thunk's binary encoding. */
export interface Outcome {
    id: string;
    outcome: "committed" | "aborted" | "cancelled" | "expired" | "none";
    timestamp?: string;
    reason?: string;
    output?: {
        hex: string;
    } | null;
    by?: string;
    evaluated?: string;
}
export interface Options {
    /** Sent as a bearer token. */
    token?: string | undefined;
    /** How long a call keeps trying, 10 seconds by default. */
    deadlineMs?: number | undefined;
}
export interface StreamOptions {
    /** Ends the subscription or iteration at once, and without an error. */
    signal?: AbortSignal | undefined;
}
/** The state of a subscription. */
export interface Update<Output = unknown> {
    /** The last result. There is none before the first, or if the function has aborted. */
    output: Output | undefined;
    /** While connected, the function's abort if there is one. Otherwise, why it is not connected. */
    error: Failed | undefined;
    /** The snapshot of the last result. */
    at: string | undefined;
    /** Whether a node keeps the result current. */
    isConnected: boolean;
}
/** Which rows of a table to read. A bound lists the first parts of a key, of `index` if there is one. */
export interface Rows {
    table: string;
    index?: string | undefined;
    /** The start of the string that follows the prefix in a key. */
    startingWith?: string | undefined;
    from?: readonly unknown[] | undefined;
    /** The rows lie below this. */
    to?: readonly unknown[] | undefined;
    reverse?: boolean | undefined;
    mode?: string | undefined;
}
/** Rows of a table that have changed. They come again until they are acknowledged. */
export interface FeedBatch<Key = unknown, Row = unknown> {
    /** The keys and rows that were written, each in its latest state. */
    rows: [Key, Row][];
    /** The keys of the rows that were deleted or have expired. */
    deleted: Key[];
    /** What the sink stores together with the rows, and passes to `consume` next time. */
    mark: string;
    /** Whether the sink must first forget all that it has, because the whole table follows. */
    startsOver: boolean;
    /** Whether a sink with the mark `stored` may apply this. If not, another consumer is ahead. */
    follows(stored: string | null | undefined): boolean;
    /** Tells the feed that the sink has stored the rows and the mark durably. */
    acknowledge(): Promise<void>;
}
/** The JSON of a response that reports a failure. */
export interface Answer {
    reason?: string;
    outcome?: string;
    id?: string;
    [field: string]: unknown;
}
/** A request failed. Unless this is an `Unknown`, it had no effect. */
export declare class Failed extends Error {
    /** The HTTP status, or null if no node answered. */
    status: number | null;
    answer: Answer;
    constructor(status: number | null, answer: Answer);
}
/** The transaction was evaluated and changed nothing, or the query function refused. */
export declare class Aborted extends Failed {
    /** The variant and fields of a typed refusal. */
    get detail(): unknown;
}
/** The transaction may have taken effect, or still may: resend it under `id`, or resolve it. */
export declare class Unknown extends Failed {
    readonly id: string;
}
/** Returns a new transaction id, a UUID of version 7. If this device's clock may be wrong, use `nextId`. */
export declare function newId(): string;
/** Returns the bytes of a key or value, in whichever form a result has it. */
export declare function toBytes(data: Data): Uint8Array;
type Member<T, Name> = Name extends keyof T ? T[Name] : unknown;
/** The names of the `thunks`, `queries`, `tables` or `feeds` of a generated `Api`. */
export type NameIn<Api, Kind> = keyof Member<Api, Kind> & string;
/** A part of one of those, such as the `output` of a query. */
export type TypeIn<Api, Kind, Name, Part> = Member<Member<Member<Api, Kind>, Name>, Part>;
/** The names of the tables that are no totals. */
type Writable<Api> = {
    [Name in NameIn<Api, "tables">]: TypeIn<Api, "tables", Name, "isTotal"> extends true ? never : Name;
}[NameIn<Api, "tables">];
/** Closes a signature to clients with an `Api`, so that a wrong call cannot fall back on it. */
type Untyped<Api, T> = unknown extends Api ? T : never;
/** Closes one to the others, where `call<any>` would otherwise choose it. */
type Typed<Api, T> = unknown extends Api ? never : T;
/** The name of a query, if it requires no argument. */
type Bare<Api, Name> = Record<string, never> extends TypeIn<Api, "queries", Name, "arguments"> ? Typed<Api, Name> : never;
/**
 * A database. Any number of calls may be under way at once.
 *
 * With the `Api` that a program's `generate typescript` prints, names and types are checked.
 */
export declare class Plimsoll<Api = unknown> {
    #private;
    /** The node that is asked first comes first. */
    nodes: string[];
    /** Sent with every request. */
    headers: Record<string, string>;
    deadlineMs: number;
    /** @param nodes Addresses like `http://127.0.0.1:7480`. */
    constructor(nodes: readonly string[], { token, deadlineMs }?: Options);
    /** Runs a thunk, such as `bank.transfer` or `bank.transfer@2`, and returns its output. */
    call<Name extends NameIn<Api, "thunks">>(thunk: Typed<Api, Name>, args: TypeIn<Api, "thunks", Name, "arguments">, id?: string): Promise<TypeIn<Api, "thunks", Name, "output">>;
    call<Output = unknown>(thunk: Untyped<Api, string>, args: unknown, id?: string): Promise<Output>;
    /** Returns the `detail` of an error of this function, or undefined unless it is a typed refusal. */
    refusal<Name extends NameIn<Api, "thunks">>(name: Name, error: unknown): TypeIn<Api, "thunks", Name, "refusal"> | undefined;
    refusal<Name extends NameIn<Api, "queries">>(name: Name, error: unknown): TypeIn<Api, "queries", Name, "refusal"> | undefined;
    /** Atomically runs operations like `{ add: { key: "n", number: 1 } }`. Returns their results. */
    operations(operations: readonly Operation[], id?: string): Promise<OperationResult[]>;
    /** Writes a value, and returns the transaction's timestamp. */
    put(key: Data, value: Data, id?: string): Promise<string>;
    /** Writes a whole row with its index entries, and returns the transaction's timestamp. */
    putRow<Name extends Writable<Api>>(table: Typed<Api, Name>, key: TypeIn<Api, "tables", Name, "key">, row: TypeIn<Api, "tables", Name, "row">, id?: string): Promise<string>;
    putRow(table: Untyped<Api, string>, key: unknown, row: unknown, id?: string): Promise<string>;
    /** Replaces these fields of a row, and returns the transaction's timestamp. */
    updateRow<Name extends Writable<Api>>(table: Typed<Api, Name>, key: TypeIn<Api, "tables", Name, "key">, fields: Partial<TypeIn<Api, "tables", Name, "row">>, id?: string): Promise<string>;
    updateRow(table: Untyped<Api, string>, key: unknown, fields: object, id?: string): Promise<string>;
    /** Deletes a key, and returns whether it existed. */
    delete(key: Data, id?: string): Promise<boolean>;
    /** Returns the value of a key, or null. */
    get(key: Data, mode?: string): Promise<Uint8Array | null>;
    /** Yields the keys and values with a prefix, in order and from one snapshot. */
    scan(prefix?: Data, mode?: string): AsyncGenerator<[Bytes, Bytes], void>;
    /** Yields the typed keys and rows of a table whose keys begin with the parts in `prefix`. */
    scan<Name extends NameIn<Api, "tables">>(prefix: readonly unknown[], rows: Rows & {
        table: Typed<Api, Name>;
        index?: TypeIn<Api, "tables", Name, "index">;
    }): AsyncGenerator<[TypeIn<Api, "tables", Name, "key">, TypeIn<Api, "tables", Name, "row">], void>;
    scan<Key = unknown, Row = unknown>(prefix: readonly unknown[], rows: Untyped<Api, Rows>): AsyncGenerator<[Key, Row], void>;
    /**
     * Yields batches of changes to keys with a prefix, each with its cursor `place`, without end.
     * It starts behind `after`, a cursor or a timestamp, or else at once: before any later request of
     * this client is sent.
     */
    watch(prefix?: Data, after?: string, { signal }?: StreamOptions): AsyncGenerator<{
        changes: Change[];
        place: string;
    }, void>;
    /**
     * Yields the batches of a feed after the one with this mark, without end. It outlasts outages once
     * it has begun. Status 409 means that another consumer has the feed.
     */
    consume<Name extends NameIn<Api, "feeds">>(feed: Typed<Api, Name>, mark: string | null | undefined, options?: StreamOptions): AsyncGenerator<FeedBatch<TypeIn<Api, "feeds", Name, "key">, TypeIn<Api, "feeds", Name, "row">>, void>;
    consume<Key = unknown, Row = unknown>(feed: Untyped<Api, string>, mark: string | null | undefined, options?: StreamOptions): AsyncGenerator<FeedBatch<Key, Row>, void>;
    /** Runs a query function, and returns its output. */
    query<Name extends NameIn<Api, "queries">>(name: Typed<Api, Name>, args: TypeIn<Api, "queries", Name, "arguments">, mode?: string): Promise<TypeIn<Api, "queries", Name, "output">>;
    query<Name extends NameIn<Api, "queries">>(name: Bare<Api, Name>): Promise<TypeIn<Api, "queries", Name, "output">>;
    query<Output = unknown>(name: Untyped<Api, string>, args?: unknown, mode?: string): Promise<Output>;
    /** Yields the output of a query function, and again whenever it changes, without end. */
    live<Name extends NameIn<Api, "queries">>(name: Typed<Api, Name>, args: TypeIn<Api, "queries", Name, "arguments">, options?: StreamOptions): AsyncGenerator<TypeIn<Api, "queries", Name, "output">, void>;
    live<Name extends NameIn<Api, "queries">>(name: Bare<Api, Name>): AsyncGenerator<TypeIn<Api, "queries", Name, "output">, void>;
    live<Output = unknown>(name: Untyped<Api, string>, args?: unknown, options?: StreamOptions): AsyncGenerator<Output, void>;
    /**
     * Calls `listener` with the result of a query function, and again whenever that changes or the
     * connection is lost or restored. It outlasts aborts and outages, and ends only with an error that
     * would repeat, such as a refused token or wrong arguments. Returns a function that stops it.
     */
    subscribe<Name extends NameIn<Api, "queries">>(name: Typed<Api, Name>, args: TypeIn<Api, "queries", Name, "arguments">, listener: (update: Update<TypeIn<Api, "queries", Name, "output">>) => void, options?: StreamOptions): () => void;
    subscribe<Output = unknown>(name: Untyped<Api, string>, args: unknown, listener: (update: Update<Output>) => void, options?: StreamOptions): () => void;
    /** Like `newId`, from the cluster's time. The client knows that from its first response on. */
    nextId(): string;
    /** Returns what one node knows of a transaction. After `none`, it may still take effect. */
    status(id: string): Promise<Outcome>;
    /** Returns a transaction's outcome. One that has none yet is cancelled for good. */
    resolve(id: string): Promise<Outcome>;
}
export {};
