/**
 * Makes a generator that `return()`, `throw()` and a signal end at once. A plain one would first
 * finish the `next()` that is waiting, which may take for ever.
 *
 * @param generate Is called at once. Its generator must return soon after its own signal aborts.
 */
export function closable<T>(
  outer: AbortSignal | undefined,
  generate: (signal: AbortSignal) => AsyncGenerator<T, void>,
): AsyncGenerator<T, void> {
  const control = new AbortController();
  const abort = () => {
    control.abort();
  };
  if (outer?.aborted) abort();
  outer?.addEventListener("abort", abort, { signal: control.signal });
  const items = generate(control.signal);
  const generator = (async function* () {
    if (control.signal.aborted) return;
    try {
      yield* items;
    } finally {
      outer?.removeEventListener("abort", abort);
    }
  })();
  const [close, fail] = [generator.return.bind(generator), generator.throw.bind(generator)];
  generator.return = (value) => {
    abort();
    return close(value);
  };
  generator.throw = (error) => {
    abort();
    return fail(error);
  };
  return generator;
}
