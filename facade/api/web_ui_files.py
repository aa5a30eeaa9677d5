"""Serves the web UI and the API's documentation page from the folder facade/page.

Scripts and stylesheets keep their folders, so facade/page/log/feed.js is served as /assets/log/feed.js, and a relative
import means the same on disk and in the browser. The pages load nothing from other hosts.

A page is never cached, and names each file with a hash of its content, as in assets/style.css?v=HASH. A browser may
keep that permanently. It must revalidate a file that it has asked for with any other version, or with none.
"""

import base64
import gzip
import hashlib
import html
import re
from collections.abc import Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from facade.api.health_and_status import NO_STORE, REVALIDATE, failure
from facade.api.joined_modules import join_modules
from facade.api.responses import Document, MakeDocument

FOLDER = Path(__file__).parents[1] / "page"
MEDIA_TYPES = {".html": "text/html; charset=utf-8", ".css": "text/css", ".js": "text/javascript"}
PAGES = {
    "/": "index.html",
    "/cluster": "index.html",
    "/alerts": "index.html",
    "/overview": "index.html",
    "/sources": "index.html",
    "/api": "api.html",
}
ENTRY = "app.js"
JOINED = f"{ENTRY}?joined"  # all of our modules in one response
# `private` keeps the file out of shared caches, some of which ignore the query and so the version.
IMMUTABLE = {"Cache-Control": "private, max-age=31536000, immutable"}

_OWN_MODULE = re.compile(r"(?!vendor/).*\.js")
_ASSET_LINK = re.compile(r'\bassets/([^"\s]+)(?=")')
_IMPORT_MAP = re.compile(rb'<script type="importmap">(.*?)</script>', re.DOTALL)


def page_documents(error_condition: str) -> dict[str, MakeDocument]:
    """Return a function for each route of the web UI that produces its response.

    All files are read now, so that an upgrade on disk does not change a running server. They are joined and compressed
    when they are first requested. The page gets `error_condition`, the query that says which lines are errors.
    """
    # A request's path is only looked up in this table, and never reaches the file system.
    files = {
        file.relative_to(FOLDER).as_posix(): file.read_bytes()
        for file in sorted(FOLDER.rglob("*"))
        if file.suffix in MEDIA_TYPES
    }

    @cache
    def asset_document(name: str) -> Document:
        if name == JOINED:
            modules = {path: body.decode() for path, body in files.items() if _OWN_MODULE.fullmatch(path)}
            return _document(join_modules(modules, ENTRY).encode(), ".js", REVALIDATE)
        return _document(files[name], Path(name).suffix, REVALIDATE)

    def asset(params: Mapping[str, Any]) -> Document:
        name = params["name"]
        if name not in files or name.endswith(".html"):
            return failure(404, f"there is nothing at /assets/{name[:100]}")
        document = asset_document(JOINED if name == ENTRY and "joined" in params else name)
        # A page from a host of another release asks for another version. The browser must not keep ours as that one.
        return replace(document, headers=IMMUTABLE) if params.get("v") == document.etag else document

    def with_version(link: re.Match[str]) -> str:
        separator = "&" if "?" in link[0] else "?"
        return f"{link[0]}{separator}v={asset_document(link[1]).etag}"

    @cache
    def page_document(name: str) -> Document:
        text = files[name].decode().replace("{error condition}", html.escape(error_condition))
        body = _ASSET_LINK.sub(with_version, text).encode()
        # The browser's Back button would show even a stale page from the cache, bypassing a proxy that wants a new
        # sign-in.
        return _document(body, ".html", NO_STORE | {"Content-Security-Policy": content_security_policy(body)})

    def page(name: str) -> MakeDocument:
        return lambda _: page_document(name)

    return {"/assets/{name:path}": asset, **{path: page(name) for path, name in PAGES.items()}}


def _document(body: bytes, suffix: str, headers: Mapping[str, str]) -> Document:
    """Build a response with an ETag and a compressed copy."""
    etag = hashlib.sha256(body).hexdigest()[:32]
    return Document(body, MEDIA_TYPES[suffix], headers=headers, etag=etag, gzipped=gzip.compress(body, 6, mtime=0))


def content_security_policy(page: bytes) -> str:
    """Return a page's Content-Security-Policy, which allows only our own files and the inline import map."""
    maps = " ".join(f"'sha256-{_digest(import_map)}'" for import_map in _IMPORT_MAP.findall(page))
    return (
        f"default-src 'none'; script-src 'self' {maps}".rstrip()
        + "; style-src 'self'; img-src 'self' data:; connect-src 'self'"
        "; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )


def _digest(script: bytes) -> str:
    return base64.b64encode(hashlib.sha256(script).digest()).decode()
