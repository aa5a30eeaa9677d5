"""The page /api, which shows the OpenAPI description in Swagger UI."""

import pytest

from facade.openapi import OPERATIONS
from tests.support.page import CHROMIUM, expect
from tests.support.proxy import below

# Records the paths of each description that our plugin passes to Swagger UI's resolver.
RECORD_PARSED_PATHS = """
window.parsedPaths = [];
const recorded = (plugin) => (system) => {
  const resolve = system.fn.resolveSubtree;
  function resolveSubtree(spec, ...rest) {
    parsedPaths.push(...Object.keys(spec.paths));
    return resolve(spec, ...rest);
  }
  return plugin({ ...system, fn: { ...system.fn, resolveSubtree } });
};
let start;
Object.defineProperty(window, "SwaggerUIBundle", {
  set: (bundle) => (start = bundle),
  get: () => Object.assign((options) => start({ ...options, plugins: options.plugins.map(recorded) }), start),
});
"""

pytestmark = pytest.mark.needs(CHROMIUM)


def test_the_page_of_the_api_shows_every_operation_and_parses_only_the_opened_ones(strict_page, host):
    """It is generated from the OpenAPI description. Its files and requests stay below the path of a proxy."""
    asked = []
    strict_page.on("request", lambda request: asked.append(request.url))
    strict_page.add_init_script(RECORD_PARSED_PATHS)
    with below("/logs/", host.settings.facade.address) as address:
        strict_page.goto(f"{address}api")
        expect(strict_page.locator(".opblock")).to_have_count(sum(map(len, OPERATIONS.values())))

        problem = strict_page.locator(".models article", has_text="Problem").first
        problem.locator(".json-schema-2020-12-expand-deep-button").click()
        expect(problem).to_contain_text("replayed")  # a property of BatchResult, to which Problem refers

        operation = strict_page.locator('.opblock-get:has([data-path="/v1/messages"])')
        operation.locator(".opblock-summary-control").click()
        example = operation.locator('.response[data-code="200"] .example').first
        expect(example).to_contain_text('"msg": "string"')  # a property of MessageBody, to which MessagePage refers
        assert {"/v1/messages"} == set(strict_page.evaluate("parsedPaths"))

        operation = strict_page.locator('.opblock-get:has([data-path="/livez"])')
        operation.get_by_role("button", name="GET /livez").first.click()
        operation.get_by_role("button", name="Try it out").click()
        operation.get_by_role("button", name="Execute").click()
        expect(operation.locator(".live-responses-table .response .response-col_status").first).to_contain_text("200")
        assert [] == [target for target in asked if not target.startswith((address, "data:"))]
