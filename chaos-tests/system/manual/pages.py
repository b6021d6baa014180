"""Reads the pages of the manual: their blocks of commands, and the answers that they show."""

import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from markdown_it import MarkdownIt
from markdown_it.token import Token

TOP = Path(__file__).resolve().parents[3]


class Failed(Exception):
    """A page says something that is not so."""


@cache
def tokens(page: Path) -> list[Token]:
    return MarkdownIt("commonmark").enable("table").parse(page.read_text())


@dataclass
class Block:
    """A block marked `sh`. A block marked `text` after it shows a part of its answer."""

    place: str
    script: str
    answer: str = ""

    def commands(self) -> list[str]:
        """Its lines without comments, which are the same in all languages."""
        lines = (re.sub(r"(^|\s+)#.*", "", line) for line in self.script.splitlines())
        return [line for line in lines if line]

    def check_answer(self, screen: str) -> None:
        """Each line that the page shows must be on the screen, in this order. Numbers, ids and `…` may differ."""
        lines = iter(" ".join(line.split()) for line in screen.splitlines())
        for shown in (" ".join(line.split()) for line in self.answer.splitlines() if line.strip(" …")):
            parts = re.split(r" ?… ?|(?<![a-z])[0-9a-f]{8,}|\d+(?:\.\d+)?(?: (?:[KMG]iB|B|ms|min|s)\b)?", shown)
            pattern = re.compile(".*".join(map(re.escape, parts)))
            if not any(pattern.fullmatch(line) for line in lines):
                raise Failed(f"{self.place}: the page shows a line that is not on the screen: {shown}")


def blocks(name: str) -> list[Block]:
    found: list[Block] = []
    for token in tokens(TOP / name):
        if token.type == "fence" and token.map and token.info == "sh":
            found.append(Block(f"{name}:{token.map[0] + 1}", token.content))
        elif token.type == "fence" and token.info == "text" and found:
            found[-1].answer += token.content
    return found


def check_same_commands(english: str, chinese: str) -> None:
    want, got = ([block.commands() for block in blocks(name)] for name in (english, chinese))
    if want != got:
        differing = next((pair for pair in zip(want, got) if pair[0] != pair[1]), "the number of blocks")
        raise Failed(f"{english} and {chinese} have different commands: {differing}")
