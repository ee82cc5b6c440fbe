#!/usr/bin/env python3
"""Reads the public API from a directory of rustdoc JSON files, which `.ci/long semver` makes.

    surface.py list JSON        prints every public path, method, field and variant
    surface.py lock JSON OUT    writes Rust that compiles only while all of them are as they were,
                                without the lines that the earlier locks beside OUT have
"""

import json
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

Json = dict[str, Any]


class Item(NamedTuple):
    """An item, with the crate in whose index its ids are."""

    crate: Json
    data: Json

    @property
    def kind(self) -> str:
        return str(next(iter(self.data["inner"])))

    @property
    def inner(self) -> Any:
        return self.data["inner"][self.kind]

    @property
    def name(self) -> str:
        return str(self.data["name"])

    @property
    def is_public(self) -> bool:
        return bool(self.data["visibility"] == "public")

    @property
    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.data["attrs"]

    def items(self, ids: list[int]) -> list["Item"]:
        return [Item(self.crate, self.crate["index"][str(one)]) for one in ids]

    def fields(self) -> list["Item"]:
        """The fields of a struct or a variant. Those of a tuple are named by their position."""
        if isinstance(self.inner["kind"], str):
            return []
        [(form, fields)] = self.inner["kind"].items()
        return self.items(fields if form == "tuple" else fields["fields"])

    def members(self) -> list["Item"]:
        """The public methods and constants of a type."""
        blocks = [block for block in self.items(self.inner["impls"]) if block.inner["trait"] is None]
        return [member for block in blocks for member in self.items(block.inner["items"]) if member.is_public]

    def parameters(self) -> list[Json]:
        """The generic parameters other than lifetimes."""
        return [one for one in self.inner.get("generics", {}).get("params", []) if "lifetime" not in one["kind"]]


class Api:
    """The items of several crates, which may re-export each other's."""

    def __init__(self, directory: Path) -> None:
        self.crates = {file.stem: json.loads(file.read_text()) for file in sorted(directory.glob("*.json"))}
        if not self.crates:
            sys.exit(f"{directory} has no JSON files")
        self.defined = {
            (summary["kind"], *summary["path"]): Item(crate, crate["index"][number])
            for crate in self.crates.values()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0 and number in crate["index"]
        }

    def target(self, use: Item) -> Item:
        """What a `pub use` names, or the `use` itself if that is another project's."""
        number = str(use.inner["id"])
        summary = use.crate["paths"].get(number)
        if summary and summary["crate_id"] != 0:
            return self.defined.get((summary["kind"], *summary["path"]), use)
        return Item(use.crate, use.crate["index"].get(number, use.data))

    def below(self, path: str, module: Item) -> Iterator[tuple[str, Item]]:
        for child in module.items(module.inner["items"]):
            name, item = (child.inner["name"], self.target(child)) if child.kind == "use" else (child.name, child)
            # A crate's own module `internal` is not API. One that is re-exported would be.
            if not child.is_public or name == "_" or child.name == "internal":
                continue
            if child.kind == "use" and child.inner["is_glob"]:
                yield from self.below(path, item)
                continue
            yield f"{path}::{name}", item
            if item.kind == "module":
                yield from self.below(f"{path}::{name}", item)

    def paths(self) -> Iterator[tuple[str, Item]]:
        for name, crate in self.crates.items():
            yield from self.below(name, Item(crate, crate["index"][str(crate["root"])]))

    def types(self) -> list[tuple[str, Item]]:
        """Each struct, enum and trait once, under its shortest path."""
        found: dict[int, tuple[str, Item]] = {}
        for path, item in sorted(self.paths(), key=lambda entry: (len(entry[0]), entry[0])):
            if item.kind in ("struct", "enum", "trait"):
                found.setdefault(id(item.data), (path, item))
        return sorted(found.values(), key=lambda entry: entry[0])


def listing(api: Api) -> Iterator[str]:
    yield from (path for path, _ in api.paths())
    for path, item in api.types():
        parts = item.items(item.inner["items"]) if item.kind == "trait" else item.members()
        if item.kind == "enum":
            parts += item.items(item.inner["variants"])
        elif item.kind == "struct":
            parts += [field for field in item.fields() if field.is_public]
        yield from (f"{path}::{part.name}" for part in parts)


def imports(api: Api) -> Iterator[str]:
    modules = defaultdict(set)
    for path, _ in api.paths():
        module, name = path.rsplit("::", 1)
        modules[module].add(name)
    for module, names in sorted(modules.items()):
        yield f"const _: () = {{ use {module}::{{{', '.join(sorted(names))}}}; }};"


def methods(api: Api) -> Iterator[str]:
    for path, item in api.types():
        if item.kind != "trait" and not item.parameters():
            names = sorted(f"T::{member.name}" for member in item.members() if not member.parameters())
            if names:
                yield f"const _: fn() = || {{ use {path} as T; let _ = ({', '.join(names)}); }};"


def pattern(name: str, item: Item) -> str:
    fields = [f"{field.name}: _" for field in item.fields() if field.is_public or item.kind == "variant"]
    is_whole = item.is_exhaustive and len(fields) == len(item.fields())
    return f"{name} {{ {', '.join(fields if is_whole else [*fields, '..'])} }}"


def shapes(api: Api) -> Iterator[str]:
    """Matches every enum, constructs every struct that a program can, and reads the fields of the others."""
    yield "fn any<T>() -> T { unreachable!() }"
    for path, item in api.types():
        own = f"T<{', '.join('()' for _ in item.parameters())}>".removesuffix("<>")
        if item.kind == "enum":
            arms = [pattern(f"T::{variant.name}", variant) for variant in item.items(item.inner["variants"])]
            body = f"let ({' | '.join(arms if item.is_exhaustive else [*arms, '_'])}): {own} = any();"
        elif item.kind == "trait":
            continue
        elif item.is_exhaustive and all(field.is_public for field in item.fields()):
            body = f"let _: {own} = T {{ {', '.join(f'{field.name}: any()' for field in item.fields())} }};"
        elif any(field.is_public for field in item.fields()):
            body = f"let {pattern('T', item)}: {own} = any();"
        else:
            continue
        yield f"const _: fn() = || {{ use {path} as T; {body} }};"


def lock(api: Api, out: Path) -> None:
    out.mkdir(exist_ok=True)
    files = {"imports": list(imports(api)), "methods": list(methods(api)), "shapes": list(shapes(api))}
    earlier = [file for file in out.parent.glob("v*/*.rs") if file.parent != out]
    locked = {line for file in earlier for line in file.read_text().splitlines() if line.startswith("const")}
    files["mod"] = [f"mod {name};" for name in files]
    head = "//! Generated from the release by `surface.py`. An error here is one in users' programs."
    for name, lines in files.items():
        (out / f"{name}.rs").write_text("\n".join([head, "", *(line for line in lines if line not in locked), ""]))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["list", directory]:
            print(*sorted(set(listing(Api(Path(directory))))), sep="\n")
        case ["lock", directory, out]:
            lock(Api(Path(directory)), Path(out))
        case _:
            sys.exit(__doc__)
