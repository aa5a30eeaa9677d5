"""The source maps on the Sources page, in a real Chromium."""

from urllib.parse import urljoin

import pytest

from scripts.client import Client
from tests.support.page import CHROMIUM, assert_accessible_and_fits, expect, url
from tests.support.source_maps import bundle_of, new_debug_id, poster_at, source_map, upload

pytestmark = pytest.mark.needs(CHROMIUM)


def test_the_page_lists_an_uploaded_map(page, module_host):
    debug_id = new_debug_id()
    with Client(url(module_host)) as client:
        client.add_dsn("shop")
    data = bundle_of([("<b>a</b>.js.map", "source_map", debug_id, source_map())])
    assert 200 == upload(poster_at(module_host.settings.facade.address), data)[0]

    page.goto(urljoin(url(module_host), "/sources"))

    expect(page.locator(".uploads tbody tr > *")).to_contain_text(["shop", "<b>a</b>.js.map", debug_id])
    assert_accessible_and_fits(page)
