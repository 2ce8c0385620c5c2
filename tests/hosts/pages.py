"""The blocks of commands in the manual."""

import re

from hosts import PROJECT


class Page:
    def __init__(self, name: str, variant: str | None = None) -> None:
        """Reads a page. With `variant`, it reads only the subsections whose headings end with ": <variant>"."""
        self.name = name
        self.blocks: dict[tuple[str, int], str] = {}
        for section in (PROJECT / "docs" / name).read_text().split("\n## "):
            heading = section.partition("\n")[0]
            if variant:
                subsections = section.split("\n### ")[1:]
                section = "\n".join(text for text in subsections if text.partition("\n")[0].endswith(f": {variant}"))
            blocks = re.findall(r"^ *```(?:sh no_run|yaml)\n(.*?)^ *```", section, re.MULTILINE | re.DOTALL)
            self.blocks.update({(heading, number): block for number, block in enumerate(blocks)})
        self.unused = set(self.blocks)

    def block(self, heading: str, number: int = 0, values: dict[str, str] | None = None) -> str:
        """Returns a block of a section, with `values` in place of its examples and placeholders."""
        self.unused.discard((heading, number))
        block = self.blocks[heading, number]
        for example, value in (values or {}).items():
            assert example in block, f"{self.name}, {heading}: no {example!r}"
            block = block.replace(example, value)
        return block

    def assert_all_used(self, *exempt_headings: str) -> None:
        unused = sorted(block for block in self.unused if block[0] not in exempt_headings)
        assert not unused, f"these blocks of {self.name} have not run: {unused}"
        print(f"{len(self.blocks) - len(self.unused)} of the {len(self.blocks)} blocks of {self.name} have run.")
