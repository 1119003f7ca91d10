"""Makes a site of pages that are written to be read in the repository.

Pages keep their paths, and the manual's index gives the navigation. A link to a source file or a folder
leads to a generated page that shows it, so the site needs no address of the repository.
"""

import os
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[2]
MANUAL = ROOT / "docs"
# The first two alternatives consume code, in which nothing is a link.
LINK = re.compile(r"```.*?```|`[^`]*`|(?<=\]\()(?P<path>[^):#\s]+)(?=[)#])", re.DOTALL)
# A numbered item, with the lines that continue it at three spaces.
NUMBERED_ITEM = re.compile(r"^\d\. .*(?:\n+   .*)+", re.MULTILINE)


def is_published(path: Path) -> bool:
    """Whether the site has this file at its path in the repository."""
    return path.suffix in (".md", ".png") and (path.parent == ROOT or path.is_relative_to(MANUAL))


def site_path(path: Path) -> str:
    """Where the site shows a file or folder of the repository."""
    name = path.relative_to(ROOT).as_posix()
    return name if is_published(path) else f"source/{name}.md"


def link(page: Path, target: Path) -> str:
    """The relative link between two files or folders, as the site shows them."""
    return os.path.relpath(site_path(target), Path(site_path(page)).parent)


def source_page(path: Path) -> str:
    """The Markdown that shows a source file, or the entries of a folder."""
    lines = [f"# {path.relative_to(ROOT)}", ""]
    if path.is_file():
        return "\n".join([*lines, "``````text", path.read_text("utf-8"), "``````"])
    for entry in sorted(path.glob("[!._]*")):
        if entry.suffix == ".md" and is_published(entry):
            title = entry.read_text("utf-8").partition("\n")[0].lstrip("# ")
            lines.append(f"- [{title}]({link(path, entry)})")
        else:
            lines.append(f"- `{entry.name}`")
    return "\n".join(lines)


def adapt_markdown(text: str) -> str:
    """Rewrites what Python-Markdown reads differently: lists, and rustdoc's attributes of code blocks."""
    text = re.sub(r"^```rust,.*", "```rust", text, flags=re.MULTILINE)
    text = NUMBERED_ITEM.sub(lambda item: item[0].replace("\n   ", "\n    ") + "\n", text)
    return re.sub(r"^(\*\*.*)\n(?=- )", r"\1\n\n", text, flags=re.MULTILINE)


def manual_page(page: Path, sources: set[Path]) -> str:
    """The Markdown of a page for the site. Collects the linked source files in `sources`."""

    def redirect(found: re.Match[str]) -> str:
        if not found["path"]:
            return found[0]
        target = (page.parent / found["path"]).resolve()
        # MkDocs reports the broken links.
        if is_published(target) or not target.exists() or not target.is_relative_to(ROOT):
            return found[0]
        sources.add(target)
        return link(page, target)

    return adapt_markdown(LINK.sub(redirect, page.read_text("utf-8")))


def on_config(config: MkDocsConfig) -> None:
    """Takes the navigation from the index, so a page that the index lacks fails the build."""
    navigation: list[object] = [{"gfs": "README.md"}, {"Index": "docs/README.md"}]
    for section in (MANUAL / "README.md").read_text("utf-8").split("\n## ")[1:]:
        paths = [found["path"] for found in LINK.finditer(section) if found["path"]]
        pages = [site_path((MANUAL / path).resolve()) for path in paths]
        navigation.append({section.partition("\n")[0]: pages})
    config.nav = navigation


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Adds the manual, the pages in the root, and the source files that they link to."""
    sources: set[Path] = set()
    for path in sorted(filter(is_published, [*ROOT.iterdir(), *MANUAL.rglob("*")])):
        content = manual_page(path, sources) if path.suffix == ".md" else path.read_bytes()
        files.append(File.generated(config, site_path(path), content=content))
    for path in sorted(sources):
        files.append(File.generated(config, site_path(path), content=source_page(path)))
