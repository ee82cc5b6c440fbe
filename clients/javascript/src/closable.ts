/**
 * Makes a generator that `return()`, `throw()` and a signal end at once. A plain one would first
 * finish the `next()` that is waiting, which may take for ever.
 *
 * @param generate Must return soon after its own signal aborts.
 */
export function closable<T>(
  outer: AbortSignal | undefined,
  generate: (signal: AbortSignal) => AsyncGenerator<T, void>,
): AsyncGenerator<T, void> {
  const control = new AbortController();
  const abort = () => {
    control.abort();
  };
  const generator = (async function* () {
    if (outer?.aborted) return;
    outer?.addEventListener("abort", abort);
    try {
      yield* generate(control.signal);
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
