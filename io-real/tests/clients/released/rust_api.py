"""A comparison of the public Rust items of two versions, from rustdoc's JSON. `.ci/compatibility` runs it.

Usage: rust_api.py RELEASED-FOLDER CURRENT-FOLDER. It prints each released item that is missing or has another shape.
Unlike cargo-semver-checks, it follows re-exports into other crates, so an item may move to another crate.
"""

import difflib
import json
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]
Shapes = Iterator[tuple[str, Any]]
TYPES = {"struct", "enum", "union", "trait"}
# Programs on stable Rust cannot name these traits.
UNSTABLE_TRAITS = {"Freeze", "UnsafeUnpin", "TrivialClone"}


@dataclass
class Item:
    crate: Json
    id: int

    def __post_init__(self) -> None:
        self.json = self.crate["index"][str(self.id)]
        self.name = self.json["name"]
        ((self.kind, self.inner),) = self.json["inner"].items()

    def children(self, ids: list[int | None]) -> list[Item]:
        return [Item(self.crate, it) for it in ids if str(it) in self.crate["index"]]

    def is_exhaustive(self) -> bool:
        return "non_exhaustive" not in self.json["attrs"]


def definition(crate: Json, number: int) -> str | None:
    """The kind and the defining path of an item, which are the same in every crate that mentions it."""
    summary = crate["paths"].get(str(number))
    return summary and f"{summary['kind']} {'::'.join(summary['path'])}"


class Api:
    def __init__(self, folder: Path) -> None:
        crates = [json.loads(file.read_text()) for file in sorted(folder.glob("*.json"))]
        assert crates, f"{folder} has no output of rustdoc"
        self.defined = {
            definition(crate, number): Item(crate, int(number))
            for crate in crates
            for number in crate["paths"].keys() & crate["index"].keys()
        }

        self.public: dict[str, Item | None] = {}
        self.type_names: dict[str | None, str] = {}
        for crate in crates:
            root = Item(crate, crate["root"])
            self.add(root.name, root, ())

    def resolve(self, crate: Json, number: int) -> Item | None:
        """None for an item of a third party."""
        if str(number) in crate["index"]:
            return Item(crate, number)
        return self.defined.get(definition(crate, number))

    def add(self, path: str, item: Item | None, parents: tuple[int, ...]) -> None:
        # A function or a macro may have the name of a module.
        suffix = {"function": "()", "macro": "!"}.get(item.kind, "") if item else ""
        self.public[path + suffix] = item
        if item and item.kind == "module" and id(item.json) not in parents:
            for name, child in self.exports(item):
                self.add(f"{path}::{name}", child, (*parents, id(item.json)))

    def exports(self, parent: Item) -> list[tuple[str, Item | None]]:
        """The names from globs come first, because the other names shadow them."""
        globbed = []
        named = []
        for child in parent.children(parent.inner["variants" if parent.kind == "enum" else "items"]):
            if child.kind == "use":
                target = self.resolve(child.crate, child.inner["id"])
                if not child.inner["is_glob"]:
                    named.append((child.inner["name"], target))
                elif target:
                    globbed += self.exports(target)
            elif child.name and not (child.kind == "module" and child.inner["is_stripped"]):
                named.append((child.name, child))
        return globbed + named

    def shapes(self, paths: list[str]) -> dict[str, Any]:
        """The shapes of these items and their parts. A type is named by the first of `paths` that leads to it."""
        items = {path: item for path in paths if (item := self.public[path])}
        for path, item in items.items():
            if item.kind in TYPES:
                self.type_names.setdefault(definition(item.crate, item.id), path)
        return {name: shape for path, item in items.items() for name, shape in self.describe(path, item)}

    def normalize(self, crate: Json, value: Any) -> Any:
        """Removes from a signature what depends on its place: ids, the spelling of paths, and plain aliases."""
        if isinstance(value, list):
            return [self.normalize(crate, it) for it in value]
        if not isinstance(value, dict):
            return value

        if path := value.get("resolved_path"):
            alias = self.resolve(crate, path["id"])
            if alias and alias.kind == "type_alias" and not alias.inner["generics"]["params"]:
                return self.normalize(alias.crate, alias.inner["type"])
        if "id" in value and "path" in value:
            defined = definition(crate, value["id"]) or value["path"]
            name = self.type_names.get(defined, defined.split("::")[-1])
            return [name, self.normalize(crate, value["args"])]
        return {key: self.normalize(crate, it) for key, it in value.items() if it}

    def describe(self, path: str, item: Item) -> Shapes:
        inner = item.inner
        if item.kind == "struct_field":
            yield path, self.normalize(item.crate, inner)
            return

        parts = [key for key in ("generics", "bounds", "type", "is_unsafe") if isinstance(inner, dict) and key in inner]
        yield path, [item.kind, self.normalize(item.crate, {key: inner[key] for key in parts})]

        if item.kind == "function":
            yield from self.describe_function(path, item)
        elif item.kind in ("struct", "variant"):
            yield from self.describe_fields(path, item)
        elif item.kind == "enum":
            variants = item.children(inner["variants"])
            yield from self.describe_all(path, variants)
            if item.is_exhaustive() and not inner["has_stripped_variants"]:
                yield f"{path}: all variants", sorted(it.name for it in variants)
        elif item.kind == "trait":
            yield from self.describe_trait(path, item)

        if item.kind in ("struct", "enum", "union"):
            yield from self.describe_impls(path, item)

    def describe_all(self, path: str, items: list[Item]) -> Shapes:
        for item in items:
            separator = "." if item.kind == "struct_field" else "::"
            yield from self.describe(path + separator + item.name, item)

    def describe_function(self, path: str, item: Item) -> Shapes:
        header = item.inner["header"]
        signature = item.inner["sig"]
        inputs = [{"self" if name == "self" else "argument": kind} for name, kind in signature["inputs"]]
        shape = [inputs, signature["output"], header | {"is_const": False}]
        yield f"{path}: signature", self.normalize(item.crate, shape)
        if header["is_const"]:
            yield f"{path}: const", True

    def describe_fields(self, path: str, item: Item) -> Shapes:
        match item.inner["kind"]:
            case {"tuple": ids}:
                has_private = None in ids
            case {"plain": named} | {"struct": named}:
                ids = named["fields"]
                has_private = named["has_stripped_fields"]
            case _:
                ids = []
                has_private = False

        fields = item.children(ids)
        yield from self.describe_all(path, fields)
        if item.is_exhaustive() and not has_private:
            yield f"{path}: all fields", sorted(it.name for it in fields)

    def describe_trait(self, path: str, item: Item) -> Shapes:
        members = item.children(item.inner["items"])
        yield from self.describe_all(path, members)

        default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}
        yield f"{path}: required items", sorted(it.name for it in members if not it.inner[default[it.kind]])
        if item.inner["is_dyn_compatible"]:
            yield f"{path}: dyn", True

    def describe_impls(self, path: str, item: Item) -> Shapes:
        for block in item.children(item.inner["impls"]):
            members = block.children(block.inner["items"])
            trait = self.normalize(item.crate, block.inner["trait"])
            if not trait:
                yield from self.describe_all(path, members)
            elif not (block.inner["blanket_impl"] or block.inner["is_negative"] or trait[0] in UNSTABLE_TRAITS):
                yield from self.describe_trait_impl(block)

    def describe_trait_impl(self, block: Item) -> Shapes:
        trait = json.dumps(self.normalize(block.crate, block.inner["trait"]))
        subject = json.dumps(self.normalize(block.crate, block.inner["for"]))
        name = f"impl {trait} for {subject}"
        yield name, True
        yield from self.describe_all(
            name, [it for it in block.children(block.inner["items"]) if it.kind == "assoc_type"]
        )

    def trait_impls(self) -> Shapes:
        """Those of all crates, because an `impl` may stay behind when one of its types moves."""
        crates = {id(item.crate): item.crate for item in self.defined.values()}
        for crate in crates.values():
            for number, item in crate["index"].items():
                block = item["inner"].get("impl")
                if block and block["trait"] and not (block["blanket_impl"] or block["is_negative"]):
                    yield from self.describe_trait_impl(Item(crate, int(number)))


def only_adds_error_codes(name: str, released: Any, current: Any) -> bool:
    """Every release adds codes, which also lengthens the array that has a count for each."""
    if name.endswith("::ErrorCode: all variants"):
        return set(released) <= set(current)

    if name.endswith("::Edge::refusals: signature"):
        length = re.compile(r'"len": "\d+"')
        return length.sub("", json.dumps(released)) == length.sub("", json.dumps(current))
    return False


def breaks(released: Api, current: Api) -> Iterator[str]:
    for path in sorted(released.public.keys() - current.public.keys()):
        yield f"missing: {path}"

    paths = sorted(released.public.keys() & current.public.keys())
    shapes = current.shapes(paths) | dict(current.trait_impls())
    for name, shape in released.shapes(paths).items():
        if name not in shapes:
            yield f"missing: {name}"
        elif shape != shapes[name] and not only_adds_error_codes(name, shape, shapes[name]):
            texts = [json.dumps(it, indent=1).splitlines() for it in (shape, shapes[name])]
            yield "\n".join([f"changed: {name}", *difflib.unified_diff(*texts, "released", "current", lineterm="")])


def main() -> int:
    released = Api(Path(sys.argv[1]))
    found = list(breaks(released, Api(Path(sys.argv[2]))))
    print(*found, f"{len(found)} differences in {len(released.public)} released paths", sep="\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
