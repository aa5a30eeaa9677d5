"""Tests of facade.api.web_ui_files."""

import base64
import gzip
import hashlib
import html
import os
import re
import shutil
from urllib.parse import parse_qsl

from common.error_tracking.error_line_definition import ERRORS
from facade.api import web_ui_files as pages

VENDOR = pages.FOLDER / "vendor"


def test_vendored_files_are_listed_with_their_hashes():
    """The table beside the files has the package, version, licence and hash of each."""
    row = r"^\| (\S+) \| \S+ [\d.]+ \| \[\S+\]\((\S+)\) \| (\w{64}) \|$"
    rows = re.findall(row, (VENDOR / "README.md").read_text(), re.MULTILINE)
    files = {file.name for file in VENDOR.iterdir() if file.suffix in (".js", ".css")}

    assert files == {name for name, *_ in rows}
    for name, licence, digest in rows:
        assert digest == hashlib.sha256((VENDOR / name).read_bytes()).hexdigest(), name
        assert (VENDOR / licence).exists()


def test_every_import_and_link_names_an_existing_file_that_is_served():
    """An editor can follow each of them. None is an absolute URL, which would fail behind a proxy's path prefix."""
    asset = pages.page_documents(ERRORS)["/assets/{name:path}"]
    libraries = ("preact", "preact/hooks", "htm")  # resolved by the import map
    names = set()
    for script in set(pages.FOLDER.rglob("*.js")) - set(VENDOR.iterdir()):
        for target in re.findall(r'(?:\bfrom |\bimport ?\(?)"([^"\s]+)"[;)]', script.read_text()):
            if target not in libraries:
                assert target.startswith(("./", "../")), f"{script} imports {target}"
                names.add(os.path.relpath(script.parent / target, pages.FOLDER))
    for page in pages.FOLDER.glob("*.html"):
        for target in re.findall(r'"(?:\./)?([^"]+\.(?:js|css))["?]', page.read_text()):
            assert target.startswith("assets/"), f"{page} links to {target}"
            names.add(target.removeprefix("assets/"))

    assert {"log/feed.js", "cluster/cluster.js", "chart/chart.css", "vendor/htm.module.js"} <= names
    for name in names:
        assert (pages.FOLDER / name).read_bytes() == asset({"name": name}).body, name


def test_a_browser_must_revalidate_an_asset_and_is_told_of_a_missing_one():
    asset = pages.page_documents(ERRORS)["/assets/{name:path}"]
    name = next(file.name for file in sorted(pages.FOLDER.glob("*.js"), key=lambda file: file.stat().st_size))
    assert "no-cache" == asset({"name": name}).headers["Cache-Control"]
    assert "text/javascript" == asset({"name": name}).media_type
    for missing in ("index.html", "feed.js", "log", "log/../app.js", "../app.py", ""):
        assert 404 == asset({"name": missing}).status, missing


def linked_by(documents):
    """The parameters of each request for a file that the first page names."""
    links = set(re.findall(r'assets/([^"?]+)\??([^"]*)"', documents["/"]({}).body.decode()))
    return [{"name": name, **dict(parse_qsl(query, keep_blank_values=True))} for name, query in sorted(links)]


def test_the_page_gets_all_of_our_modules_in_one_response():
    """An import or export that cannot be joined fails here, with the reason."""
    documents = pages.page_documents(ERRORS)
    links = linked_by(documents)
    [script] = [link for link in links if link["name"].endswith(".js") and not link["name"].startswith("vendor/")]

    joined = documents["/assets/{name:path}"](script).body.decode()

    assert len(links) <= 12, "a browser fetches six at a time"
    assert "function ErrorPage(" in joined
    assert "function Explorer(" in joined


def test_a_browser_keeps_a_file_only_under_the_version_that_it_really_has(tmp_path, monkeypatch):
    """During an upgrade, the page of one release may ask a host of another."""
    ours = pages.page_documents(ERRORS)
    shutil.copytree(pages.FOLDER, tmp_path, dirs_exist_ok=True, ignore=shutil.ignore_patterns("swagger*"))
    (tmp_path / "added.js").write_text("export const added = 1;")
    (tmp_path / "style.css").write_text("p {}")
    monkeypatch.setattr(pages, "FOLDER", tmp_path)
    theirs = pages.page_documents(ERRORS)

    def revalidated(page, host):
        answers = {link["name"]: host["/assets/{name:path}"](link) for link in linked_by(page)}
        return {name for name, answer in answers.items() if "immutable" not in answer.headers["Cache-Control"]}

    assert set() == revalidated(ours, ours)
    assert {"app.js", "style.css"} == revalidated(ours, theirs)


def test_a_page_has_a_tag_of_its_content_and_the_same_compressed_form_at_every_server():
    documents = pages.page_documents(ERRORS)
    index, api = documents["/"]({}), documents["/api"]({})
    assert index.etag not in ("", api.etag)
    assert gzip.decompress(index.gzipped) == index.body
    assert index.gzipped[4:8] == bytes(4), "the header has no time"
    assert index.headers["Content-Security-Policy"] == pages.content_security_policy(index.body)


def test_the_server_tells_the_page_which_lines_are_errors():
    page = pages.page_documents(ERRORS)["/"]({}).body.decode()
    assert html.unescape(re.search('name="error-condition" content="([^"]*)"', page)[1]) == ERRORS


def test_the_only_inline_script_that_a_page_may_run_is_its_import_map():
    digest = base64.b64encode(hashlib.sha256(b"\n{}\n").digest()).decode()
    page = b'<script>other()</script><script type="importmap">\n{}\n</script><script>later()</script>'
    assert f"script-src 'self' 'sha256-{digest}';" in pages.content_security_policy(page)
    assert "script-src 'self';" in pages.content_security_policy(b"<script>other()</script>")
