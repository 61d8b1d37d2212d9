"""Collects the book's sources. The book has the repository's layout, so relative links work in both."""

import json
import posixpath
import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import api

FRONT_PAGE = "README.md"
MAP = "docs/README.md"
OPENAPI = "docs/operations/administration.openapi.json"

#: Fenced blocks, escaped characters, code spans and comments: nothing in them is a link or a tag.
LITERAL = re.compile(r"^ *(`{3,}).*?^ *\1|\\.|(`+)(?:(?!\n\n).)+?(?<!`)\2(?!`)|<!--.*?-->", re.MULTILINE | re.DOTALL)
LOCAL_LINK = re.compile(r"\[([^\[\]]*)\]\(([^):#]+)(#[^)]*)?\)")
TAG = re.compile(r"</?[A-Za-z][A-Za-z0-9-]*(\s[^<>]*)?/?>")
TABLE = re.compile(r"^ *\|.*\n *\|[-:| ]+\n( *\|.*\n)*", re.MULTILINE)


@dataclass(frozen=True)
class Link:
    text: str
    #: The path from the repository's root.
    target: str
    fragment: str
    start: int
    end: int


@dataclass(frozen=True)
class Page:
    path: str
    text: str

    def title(self) -> str:
        heading = re.search(r"^# (.+)", self.prose(), re.MULTILINE)
        return self.text[heading.start(1) : heading.end(1)] if heading else self.path

    def prose(self) -> str:
        """Returns the text with its code blanked out, so that positions stay the same."""
        return LITERAL.sub(lambda literal: "_" * len(literal[0]), self.text)

    def links(self) -> Iterator[Link]:
        for match in LOCAL_LINK.finditer(self.prose()):
            text, target, fragment = (self.text[slice(*match.span(group))] for group in (1, 2, 3))
            target = posixpath.normpath(posixpath.join(posixpath.dirname(self.path), target))
            yield Link(text, target, fragment, *match.span())

    def lost_text(self) -> Iterator[str]:
        """Reports the text that the renderer would drop without a warning."""
        for tag in TAG.finditer(self.prose()):
            yield f"{self.place(tag.start())}: {tag[0]} would vanish as HTML; put it in backticks"
        for table in TABLE.finditer(self.text):
            rows = list(re.finditer(r".+", table[0]))
            cells = [len(re.findall(r"(?<!\\)\|(?! *$)", row[0])) for row in rows]
            for row, count in zip(rows, cells, strict=True):
                if count > cells[0]:
                    yield f"{self.place(table.start() + row.start())}: the row has too many cells; write | as \\|"

    def place(self, position: int) -> str:
        line = self.text.count("\n", 0, position) + 1
        return f"{self.path}:{line}"


class Book:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.generated = api.pages(json.loads((root / OPENAPI).read_text("utf-8")), OPENAPI)
        self.pages: dict[str, Page] = {}
        self.files: set[str] = set()
        self.problems: list[str] = []

    def is_page(self, path: str) -> bool:
        return path in self.generated or (path.endswith(".md") and (self.root / path).is_file())

    def add(self, path: str) -> Page:
        self.pages[path] = Page(path, self.generated.get(path) or (self.root / path).read_text("utf-8"))
        return self.pages[path]

    def summary(self) -> str:
        """Adds the pages that the map leads to, and returns the table of contents."""
        self.add(FRONT_PAGE)
        index = self.add(MAP)
        entries = {link.start: link for link in index.links() if index.text.endswith("\n- ", 0, link.start)}
        listed = {start: self.add(path) for start, link in entries.items() if self.is_page(path := readable(link))}
        lines = [f"[Rookery]({FRONT_PAGE})", f"[All pages]({MAP})"]
        for match in re.finditer(r"^## (.+)|^- ", index.text, re.MULTILINE):
            if match[1]:
                lines.append(f"\n# {match[1]}\n")
            elif page := listed.get(match.end()):
                lines.append(f"- [{entries[match.end()].text}]({page.path})")
                lines += [f"  - [{child.title()}]({child.path})" for child in self.add_children(page)]
        return "\n".join(lines) + "\n"

    def add_children(self, page: Page) -> Iterator[Page]:
        """Adds the unlisted pages that a page links to, if it is their folder's index or they are outside docs/."""
        folder = page.path.removesuffix("/README.md").removesuffix(".md")
        for link in page.links():
            belongs = posixpath.dirname(link.target) == folder or not link.target.startswith("docs/")
            if belongs and link.target not in self.pages and self.is_page(link.target):
                yield self.add(link.target)

    def check(self) -> None:
        for file in sorted((self.root / "docs").rglob("*.md")):
            if (path := file.relative_to(self.root).as_posix()) not in self.pages:
                self.problems.append(f"{path} is not in the book: list it in {MAP}, or in the index of its folder")
        for page in self.pages.values():
            self.problems += page.lost_text()

    def relink(self, page: Page) -> str:
        """Returns the page's text, with links that work without the repository."""
        text = page.text
        for link in reversed(list(page.links())):
            text = text[: link.start] + self.offline_link(page, link) + text[link.end :]
        return text

    def offline_link(self, page: Page, link: Link) -> str:
        target = link.target if page.path in self.generated else readable(link)
        file = self.root / target
        if target not in self.pages:
            if target.startswith("../") or not file.exists():
                self.problems.append(f"{page.place(link.start)}: the link to {target} is broken")
            # Rust sources, folders and pages outside the book become plain paths. Other files are copied.
            elif file.is_dir() or file.suffix in (".rs", ".md"):
                return f"`{target}`" if link.text.strip("`") == target else f"{link.text} (`{target}`)"
            else:
                self.files.add(target)
        return f"[{link.text}]({posixpath.relpath(target, posixpath.dirname(page.path) or '.')}{link.fragment})"


def readable(link: Link) -> str:
    """Returns the link's target in the book, where the API reference stands in for the OpenAPI file."""
    return api.INDEX if link.target == OPENAPI else link.target


def stage(root: Path, source: Path) -> list[str]:
    """Writes the pages, the files that they link to and SUMMARY.md into `source`. Returns the problems."""
    book = Book(root)
    texts = {"SUMMARY.md": book.summary()} | {path: book.relink(page) for path, page in book.pages.items()}
    book.check()
    for path in [*texts, *book.files]:
        (source / path).parent.mkdir(parents=True, exist_ok=True)
        if path in texts:
            (source / path).write_text(texts[path], "utf-8")
        else:
            shutil.copyfile(root / path, source / path)
    return book.problems
