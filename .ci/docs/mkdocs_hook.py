"""Lets MkDocs publish Markdown files that are written for GitHub, and checks their anchors.

MkDocs reports a link to a missing file itself. With --strict, each warning fails the build.
"""

import logging
import posixpath
import re
import subprocess
from pathlib import Path
from urllib.parse import unquote, urlsplit

from markdown.extensions import Extension
from markdown.treeprocessors import Treeprocessor
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[2]
PUBLISHED = (".md", ".png", ".svg")

log = logging.getLogger("mkdocs.hook")


class Links(Treeprocessor, Extension):
    """Points links to source files at the Git server, and collects the links that have an anchor."""

    page = None  # the path of the page that is being rendered
    source_url = None
    anchored = []  # (page, target, anchor)

    def extendMarkdown(self, md):
        md.treeprocessors.register(self, "links", 1)  # after the inline markup, and before MkDocs resolves the links

    def run(self, root):
        for a in root.iter("a"):
            url = urlsplit(a.get("href", ""))
            if url.scheme or url.netloc:
                continue
            target = self.page
            if url.path:
                target = posixpath.normpath(posixpath.join(posixpath.dirname(self.page), unquote(url.path)))
            if target.endswith(".md") and url.fragment:
                self.anchored.append((self.page, target, unquote(url.fragment)))
            elif not target.endswith(PUBLISHED):
                if not (ROOT / target).exists():
                    log.warning("%s links to %s, which does not exist", self.page, target)
                a.set("href", url._replace(path=f"{self.source_url}/{target}").geturl())


links = Links()


def on_config(config):
    links.source_url, links.anchored = config["repo_url"] + "/blob/main", []
    config["markdown_extensions"].append(links)
    # GitHub's anchors.
    config["mdx_configs"]["toc"]["slugify"] = lambda text, _: re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-")
    return config


def on_files(files, config):
    """Returns the theme's files, and the pages and images of the repository."""
    command = ["git", "-c", "safe.directory=*", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    paths = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    published = [
        File(path, str(ROOT), config["site_dir"], config["use_directory_urls"])
        for path in paths
        if path.endswith(PUBLISHED) and "/testdata/" not in path and (ROOT / path).exists()
    ]
    return Files([f for f in files if not f.abs_src_path.startswith(config["docs_dir"])] + published)


def on_page_markdown(markdown, page, **_):
    """Indents the contents of list items by four spaces, which Python-Markdown requires."""
    links.page = page.file.src_uri
    lines, padding, fenced, in_block = [], "", False, False
    for line in markdown.split("\n"):
        if not fenced and line[:1].strip():
            marker = re.match(r"(-|\d+\.) ", line)
            if marker and in_block:
                lines.append("")  # otherwise the item would continue the preceding paragraph
            padding, in_block = " " * (4 - marker.end()) if marker else "", False
        elif line and padding:
            in_block = in_block or not lines[-1]
            line = padding + line
        fenced ^= line.lstrip().startswith("```")
        lines.append(line)
    return "\n".join(lines)


def on_env(env, files, **_):
    for page, target, anchor in links.anchored:
        file = files.get_file_from_path(target)
        if file and f'id="{anchor}"' not in file.page.content:
            log.warning("%s links to #%s, but %s has no such heading", page, anchor, target)
    return env
