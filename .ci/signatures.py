"""Finds changes of a crate's public types that cargo-semver-checks misses.

Usage: signatures.py OLD.json NEW.json, with rustdoc's JSON of two versions of one crate.

Each public signature becomes one line, and every old line must still exist. The lines include
types that only a signature exposes, and the order of fields and variants, which serde stores.
"""

import difflib
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Item = dict[str, Any]

# Keys that programs cannot observe, or that differ between two runs of rustdoc.
IGNORED = {"id", "has_body", "is_synthetic", "has_stripped_fields"}


def is_hidden(item: Item) -> bool:
    return "doc(hidden)" in json.dumps(item["attrs"])


def is_open(item: Item) -> bool:
    return "non_exhaustive" in item["attrs"]


def is_public(item: Item) -> bool:
    return item["visibility"] == "public" and not is_hidden(item)


class Api:
    """The signatures that are reachable from a crate's root."""

    def __init__(self, path: Path) -> None:
        crate = json.loads(path.read_text(encoding="utf-8"))
        self.index: dict[int, Item] = {int(key): item for key, item in crate["index"].items()}
        self.paths: dict[str, Item] = crate["paths"]
        self.waiting: list[int] = [crate["root"]]

    def lines(self) -> set[str]:
        lines: set[str] = set()
        done: set[int] = set()
        while self.waiting:
            number = self.waiting.pop()
            if number not in done and number in self.index:
                done.add(number)
                lines.update(self.describe(self.index[number]))
        return lines

    def show(self, value: Any) -> str:
        """Formats a part of a signature, and queues the types that it names."""
        match value:
            case {"path": str(path), "id": int(number)}:
                self.waiting.append(number)
                # Only the last name counts, because a type may move to another module.
                known = self.paths.get(str(number), {"path": path.split("::")})
                arguments = self.show(value["args"])
                return f"{known['path'][-1]}<{arguments}>".removesuffix("<>")
            case {"inputs": list(inputs), "is_c_variadic": _, "output": output}:
                types = [type_ for _name, type_ in inputs]
                return f"({self.show(types)}) -> {self.show(output) or '()'}"
            case {"borrowed_ref": reference}:
                prefix = "&'static " if reference["lifetime"] == "'static" else "&"
                mutable = "mut " if reference["is_mutable"] else ""
                return prefix + mutable + self.show(reference["type"])
            case {"tuple": parts}:
                return f"({self.show(parts)})"
            case {"slice": inner}:
                return f"[{self.show(inner)}]"
            case {"array": array}:
                return f"[{self.show(array['type'])}; {array['len']}]"
            case {"impl_trait": bounds}:
                return f"impl {self.show(bounds)}"
            case {"is_const": _, "is_async": is_async}:
                # A function may become const, and cargo-semver-checks finds the reverse.
                return "async" if is_async else ""
            case dict():
                parts = (self.show(part) for key, part in value.items() if key not in IGNORED)
                return " ".join(filter(None, parts))
            case list():
                return ", ".join(self.show(part) for part in value)
            case None | False | "none":
                return ""
            case _:
                return str(value)

    def describe(self, item: Item, owner: str = "") -> Iterator[str]:
        ((kind, inner),) = item["inner"].items()
        name = f"{owner}{item['name']}"
        match kind:
            case "module":
                self.waiting += [child for child in inner["items"] if is_public(self.index[child])]
            case "use":
                self.waiting.append(inner["id"])
            case "struct":
                yield from self.fields(f"struct {name}", item, inner["kind"])
                yield from self.impls(name, inner["impls"])
            case "enum":
                variants = [self.index[number] for number in inner["variants"]]
                if not is_open(item):
                    yield f"closed enum {name} has {len(variants)} variants"
                is_stored = any(self.trait(impl) == "Serialize" for impl in inner["impls"])
                for position, variant in enumerate(variants):
                    title = f"variant {name}::{variant['name']}"
                    if is_stored:
                        yield f"{title} = {position}"
                    yield from self.fields(title, variant, variant["inner"]["variant"]["kind"])
                yield from self.impls(name, inner["impls"])
            case "trait":
                for number in inner["items"]:
                    yield from self.describe(self.index[number], f"{name}::")
            case "constant" | "assoc_const" | "static" | "type_alias" | "assoc_type":
                yield f"{kind} {name}: {self.show(inner['type'])}"
            case _:
                yield f"{kind} {name} {self.show(inner)}"

    def fields(self, title: str, item: Item, kind: Any) -> Iterator[str]:
        numbers: list[int] = []
        match kind:
            case {"tuple": found} | {"plain": {"fields": found}} | {"struct": {"fields": found}}:
                numbers = found
        fields = [self.index[number] for number in numbers]
        public = [
            f"{field['name']}: {self.show(field['inner']['struct_field'])}"
            for field in fields
            if field["visibility"] in ("public", "default") and not is_hidden(field)
        ]
        if is_open(item) or len(public) < len(fields):
            yield title
            yield from (f"{title} has {field}" for field in public)
        else:
            yield f"{title} {{ {', '.join(public)} }}"

    def trait(self, impl: int) -> str | None:
        trait = self.index[impl]["inner"]["impl"]["trait"]
        return trait["path"].split("::")[-1] if trait else None

    def impls(self, name: str, numbers: list[int]) -> Iterator[str]:
        """Lists methods and associated types. cargo-semver-checks compares the traits."""
        for number in numbers:
            impl = self.index[number]["inner"]["impl"]
            if impl["blanket_impl"] or is_hidden(self.index[number]):
                continue
            trait = self.index.get(impl["trait"]["id"]) if impl["trait"] else None
            if trait and not is_public(trait):
                continue
            for item in map(self.index.__getitem__, impl["items"]):
                if is_public(item) or (impl["trait"] and "assoc_type" in item["inner"]):
                    yield from self.describe(item, f"{name}::")


def main(old_path: Path, new_path: Path) -> int:
    old, new = Api(old_path).lines(), Api(new_path).lines()
    for line in sorted(old - new):
        print(f"released: {line}")
        for similar in difflib.get_close_matches(line, new - old, n=1):
            print(f"     now: {similar}")
    print(f"{new_path.stem}: {len(old - new)} of {len(old)} released signatures changed")
    # Without any line, rustdoc's format has changed and nothing was compared.
    return 0 if old and old <= new else 1


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(Path(sys.argv[1]), Path(sys.argv[2])))
