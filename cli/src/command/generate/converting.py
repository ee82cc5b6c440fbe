

if typing.TYPE_CHECKING:
    _Converting = plimsoll.Plimsoll
    _AsyncConverting = plimsoll.AsyncPlimsoll
else:
    import contextlib
    import dataclasses
    import inspect
    import re
    import uuid

    class _Precise:
        """Python has only microseconds, so this sends a finer time back as it has arrived."""

        text = None

        def isoformat(self, *rest, **named):
            return self.text if self.text and not rest and not named else super().isoformat(*rest, **named)

    class _PreciseTime(_Precise, _datetime.time):
        pass

    class _PreciseDatetime(_Precise, _datetime.datetime):
        pass

    def _moment(form, text):
        # Before Python 3.11, `fromisoformat` takes no `Z`, and only three or six digits.
        plain = re.sub(r"\.(\d+)", lambda part: "." + part[1].ljust(6, "0")[:6], text).replace("Z", "+00:00")
        if not re.search(r"\.\d{7}", text):
            return getattr(_datetime, form).fromisoformat(plain)
        moment = (_PreciseTime if form == "time" else _PreciseDatetime).fromisoformat(plain)
        moment.text = text
        return moment

    def _converted(form, value):
        """Converts UUIDs, numbers and times. Whatever does not have this form stays."""
        if form is None or value is None:
            return float("nan") if form == "float" else value
        if form in ("float", "float?"):
            return float(value) if value in ("NaN", "inf", "-inf") else value
        if form in ("date", "time", "datetime", "decimal"):
            with contextlib.suppress(ArithmeticError, TypeError, ValueError):
                return _decimal.Decimal(str(value)) if form == "decimal" else _moment(form, value)
            return value
        if form == "uuid":
            if not isinstance(value, str) and not (isinstance(value, dict) and "hex" in value):
                return value
            data = plimsoll.to_bytes(value)
            return str(uuid.UUID(bytes=data)) if len(data) == 16 else value
        if isinstance(form, str):
            return _converted(_FORMS["types"][form], value)

        def part(name, content):
            return _converted(form[0] if isinstance(form, list) else form.get(str(name)), content)

        if isinstance(value, dict):
            return {name: part(name, content) for name, content in value.items()}
        if isinstance(value, (list, tuple)):
            return type(value)(part(at, content) for at, content in enumerate(value))
        return value

    def _batch(feed, batch):
        entry = _FORMS["feeds"].get(feed, {})
        batch.rows[:] = _converted([entry], batch.rows)
        batch.deleted[:] = _converted([entry.get("0")], batch.deleted)
        return batch

    def _listener(name, listener):
        def tell(update):
            if update.output is not None or (update.is_connected and update.error is None):
                output = _converted(_FORMS["queries"].get(name), update.output)
                update = dataclasses.replace(update, output=output)
            return listener(update)

        # The client itself refuses these.
        return listener if not callable(listener) or inspect.iscoroutinefunction(listener) else tell

    def _mapped(items, convert):
        with contextlib.closing(items):
            yield from map(convert, items)

    async def _mapped_async(items, convert):
        try:
            async for item in items:
                yield convert(item)
        finally:
            await items.aclose()

    class _Streams:
        def live(self, name, *rest, **named):
            form = _FORMS["queries"].get(name)
            return self._mapped(super().live(name, *rest, **named), lambda one: _converted(form, one))

        def subscribe(self, name, arguments, listener):
            return super().subscribe(name, arguments, _listener(name, listener))

        def scan(self, *rest, **named):
            form = _FORMS["tables"].get(named.get("table"))
            return self._mapped(super().scan(*rest, **named), lambda entry: _converted(form, entry))

        def consume(self, feed, mark):
            return self._mapped(super().consume(feed, mark), lambda batch: _batch(feed, batch))

    class _Converting(_Streams, plimsoll.Plimsoll):
        _mapped = staticmethod(_mapped)

        def call(self, thunk, *rest, **named):
            return _converted(_FORMS["thunks"].get(thunk), super().call(thunk, *rest, **named))

        def query(self, name, *rest, **named):
            return _converted(_FORMS["queries"].get(name), super().query(name, *rest, **named))

    class _AsyncConverting(_Streams, plimsoll.AsyncPlimsoll):
        _mapped = staticmethod(_mapped_async)

        async def call(self, thunk, *rest, **named):
            return _converted(_FORMS["thunks"].get(thunk), await super().call(thunk, *rest, **named))

        async def query(self, name, *rest, **named):
            return _converted(_FORMS["queries"].get(name), await super().query(name, *rest, **named))
