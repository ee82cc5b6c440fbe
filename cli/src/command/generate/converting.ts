
/** Converts the UUIDs and numbers of a value in place. Whatever does not have this form stays. */
function _converted(form: any, value: any): any {
  if (form === undefined || value === undefined || value instanceof Uint8Array) return value;
  if (value === null) return form === "float" ? NaN : null;
  if (form === "float" || form === "float?") {
    return value === "NaN" ? NaN : value === "inf" ? Infinity : value === "-inf" ? -Infinity : value;
  }
  if (form === "date" || form === "time" || form === "datetime") return value;
  // A program may have told serde to write its decimals as floats.
  if (form === "decimal") return typeof value === "object" ? value : String(value);
  if (form === "uuid") {
    if (typeof value !== "string" && typeof value.hex !== "string") return value;
    const bytes = plimsoll.toBytes(value);
    const digits = Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
    return bytes.length === 16 ? digits.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-") : value;
  }
  if (typeof form === "string") return _converted(_forms.types[form], value);
  if (typeof value !== "object") return value;
  const isEach = Array.isArray(form);
  for (const name of Object.keys(value)) {
    if (isEach || Object.hasOwn(form, name)) value[name] = _converted(form[isEach ? 0 : name], value[name]);
  }
  return value;
}

/** Replaces only `next`, because a generator around this one could not be closed while it waits. */
function _mapped(items: any, map: (item: any) => unknown): unknown {
  const next = items.next.bind(items);
  items.next = () => next().then((step: any) => (step.done ? step : { done: false, value: map(step.value) }));
  return items;
}

const _Converting = class extends (plimsoll.Plimsoll as any) {
  async call(name: string, ...rest: unknown[]) {
    return _converted(_forms.thunks[name], await super.call(name, ...rest));
  }

  async query(name: string, ...rest: unknown[]) {
    return _converted(_forms.queries[name], await super.query(name, ...rest));
  }

  live(name: string, ...rest: unknown[]) {
    return _mapped(super.live(name, ...rest), (output) => _converted(_forms.queries[name], output));
  }

  subscribe(name: string, args: unknown, listener: any, ...rest: unknown[]) {
    const tell = (update: any) => listener({ ...update, output: _converted(_forms.queries[name], update.output) });
    return super.subscribe(name, args, typeof listener === "function" ? tell : listener, ...rest);
  }

  scan(prefix: unknown, how: any) {
    return _mapped(super.scan(prefix, how), (entry) => _converted(how?.table && _forms.tables[how.table], entry));
  }

  consume(name: string, ...rest: unknown[]) {
    const entry = _forms.feeds[name];
    return _mapped(super.consume(name, ...rest), (batch) => _converted({ rows: [entry], deleted: [entry?.[0]] }, batch));
  }

  refusal(name: string, error: unknown) {
    return _converted(_forms.refusals[name], super.refusal(name, error));
  }
} as unknown as typeof plimsoll.Plimsoll;
