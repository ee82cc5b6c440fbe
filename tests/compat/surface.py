#!/usr/bin/env python3
"""surface.py JSON: prints the public names of the users' crates, from a directory of rustdoc's JSON.

It fails if one of them has no documentation, or has a signature with a type that users cannot name.
`.ci/long public_names` makes the directory, and compares the list with public.txt.
"""

import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

Json = dict[str, Any]

USERS_CRATES = ["plimsoll", "plimsoll_backup", "plimsoll_cli", "plimsoll_http", "plimsoll_sim"]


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

    def items(self, ids: list[int | None]) -> list["Item"]:
        """Those of the items that are neither private nor hidden."""
        index = self.crate["index"]
        return [Item(self.crate, index[str(one)]) for one in ids if str(one) in index]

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

    def parts(self) -> list["Item"]:
        """Its fields, variants, methods, constants and associated types."""
        match self.kind:
            case "trait":
                return self.items(self.inner["items"])
            case "enum":
                return self.members() + self.items(self.inner["variants"])
            case "struct":
                return self.members() + self.fields()
            case "variant":
                return self.fields()
            case _:
                return []

    def named_types(self) -> Iterator[tuple[str, ...]]:
        """The kind and path of each type and trait in its signature."""
        for number in paths_in(self.inner):
            if summary := self.crate["paths"].get(str(number)):
                yield (summary["kind"], *summary["path"])


def paths_in(value: object) -> Iterator[int]:
    if isinstance(value, dict):
        if "path" in value and "id" in value:
            yield value["id"]
        value = list(value.values())
    if isinstance(value, list):
        for part in value:
            yield from paths_in(part)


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
            if not child.is_public or name == "_":
                continue
            if child.kind == "use" and child.inner["is_glob"]:
                yield from self.below(path, item)
                continue
            yield f"{path}::{name}", item
            if item.kind == "module":
                yield from self.below(f"{path}::{name}", item)

    def paths(self) -> Iterator[tuple[str, Item]]:
        for name in USERS_CRATES:
            crate = self.crates[name]
            yield from self.below(name, Item(crate, crate["index"][str(crate["root"])]))

    def names(self) -> Iterator[tuple[str, Item]]:
        """Every path, and the parts of each type under its shortest path."""
        seen: set[int] = set()
        for path, item in sorted(self.paths(), key=lambda entry: (len(entry[0]), entry[0])):
            yield path, item
            if id(item.data) not in seen:
                seen.add(id(item.data))
                yield from ((f"{path}::{part.name}", part) for part in item.parts())


def faults(api: Api) -> Iterator[str]:
    exported = {id(item.data) for _, item in api.paths()}
    for path, item in api.names():
        is_position = item.kind == "struct_field" and item.name.isdigit()
        if item.kind != "use" and not is_position and not item.data["docs"]:
            yield f"{path} has no documentation"
        for part in [item, *item.parts()] if item.kind == "variant" else [item]:
            for named in part.named_types():
                defined = api.defined.get(named)
                is_ours = named[1].startswith("plimsoll") and "sealed" not in named
                if is_ours and (defined is None or id(defined.data) not in exported):
                    yield f"{path} names {'::'.join(named[1:])}, which has no public path"


def main(directory: str) -> None:
    api = Api(Path(directory))
    print(*sorted({path for path, _ in api.names()}), sep="\n")
    if found := sorted(set(faults(api))):
        sys.exit("\n".join(found))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
