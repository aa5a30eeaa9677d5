"""Builds the bundles of source maps that Sentry's tools send, and uploads them as those do."""

import base64
import gzip
import hashlib
import io
import json
import random
import uuid
import zipfile

from tests.support.http_client import client
from tests.support.served import LONGEST_S

API = "/api/0/organizations/any"
HEADER = b"SYSB\x02\0\0\0"
CHUNK_BYTES = 2**20
FORM = {"Content-Type": "multipart/form-data; boundary=cut-here"}


def new_debug_id():
    return str(uuid.uuid4())


def source_map(source="throw new Error('out of stock');"):
    outline = {"version": 3, "sources": ["cart.ts"], "sourcesContent": [source], "names": [], "mappings": "AAAA"}
    return json.dumps(outline).encode()


def bundle_of(files, *, method=zipfile.ZIP_DEFLATED, manifest=None):
    """A bundle of files, each of which is a name, a type, a debug id or None, and the content."""
    listed = {
        f"files/_/_/{name}": {"type": kind, "url": f"~/{name}", "headers": {"debug-id": debug_id} if debug_id else {}}
        for name, kind, debug_id, _ in files
    }
    archive = io.BytesIO()
    with zipfile.ZipFile(archive, "w", method, compresslevel=1) as writer:
        for name, _, _, content in files:
            writer.writestr(f"files/_/_/{name}", content)
        writer.writestr("manifest.json", manifest or json.dumps({"files": listed}))
    return HEADER + archive.getvalue()


def bundle(maps, script=b"throw Error()"):
    """A bundle of maps, which are given by their debug ids. Each has the same script."""
    files = []
    for debug_id, map_json in maps.items():
        files.append((f"{debug_id[:8]}.js", "minified_source", debug_id, script))
        files.append((f"{debug_id[:8]}.js.map", "source_map", debug_id, map_json))
    return bundle_of(files)


def sha1(data):
    return hashlib.sha1(data, usedforsecurity=False).hexdigest()


def form(chunk, *, name=None, part="file_gzip"):
    """The body of a request with one chunk."""
    head = f'--cut-here\r\nContent-Disposition: form-data; name="{part}"; filename="{name or sha1(chunk)}"\r\n\r\n'
    return head.encode() + (gzip.compress(chunk, 1) if part == "file_gzip" else chunk) + b"\r\n--cut-here--\r\n"


def upload(post, data, *projects, chunk_bytes=CHUNK_BYTES):
    """Upload a bundle, and return the last status and JSON body. `post(path, body, headers)` returns such a pair."""
    chunks = [data[start : start + chunk_bytes] for start in range(0, len(data), chunk_bytes)]
    request = {"checksum": sha1(data), "chunks": list(map(sha1, chunks)), "projects": projects or ["shop"]}

    def assemble():
        return post(f"{API}/artifactbundle/assemble/", json.dumps(request).encode(), {})

    status, answer = assemble()
    if answer.get("state") != "not_found":
        return status, answer
    for chunk in chunks:
        if sha1(chunk) in answer["missingChunks"]:
            status, refusal = post(f"{API}/chunk-upload/", form(chunk), FORM)
            if status != 200:
                return status, refusal
    return assemble()


def poster(http, headers=None):
    """The `post` of `upload` for a facade of a `MemorySystem`."""

    def post(path, body, more_headers):
        response = http.simulate_post(path, body=body, headers=(headers or {}) | more_headers)
        return response.status_code, response.json

    return post


def poster_at(address, headers=None):
    """The `post` of `upload` for a real facade."""

    def post(path, body, more_headers):
        with client(address, LONGEST_S) as http:
            reply = http.call("POST", path, body, (headers or {}) | more_headers)
        return reply.status, reply.document

    return post


def large_map(seed, random_bytes=100_000):
    """A map that takes a little more than `random_bytes` when it is compressed."""
    return source_map(base64.b64encode(random.Random(seed).randbytes(random_bytes)).decode())
