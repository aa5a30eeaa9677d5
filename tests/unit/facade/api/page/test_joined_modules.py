"""Tests of facade.api.joined_modules."""

import subprocess

import pytest

from facade.api.joined_modules import join_modules

MODULES = {
    "app.js": """
import {
  Counter,
  twice as double,
} from "./lib/numbers.js";
import path from "node:path";
import "./lib/setup.js";
const name = "app";
console.log(name, double(2), new Counter().start, path.basename("a/b"));
const { where } = await import("./views/late.js");
console.log(await where());
""",
    "lib/numbers.js": """
import { START } from "./setup.js";
const name = "numbers";
export function twice(n) { return `${name} ${2 * n}`; }
export class Counter { start = START; }
""",
    "lib/setup.js": """
await new Promise((resume) => setTimeout(resume));
console.log("set up once");
export const START = 7; // a comment on the last line""",
    "views/late.js": """
import "../lib/setup.js";
console.log("imported late");
export async function where() { return new URL("late.css", import.meta.url).pathname.split("/").slice(-2).join("/"); }
""",
    "views/unused.js": 'console.log("never imported");',
}


@pytest.mark.needs("node")
@pytest.mark.parametrize("script", ["app.js", "joined.js"])
def test_the_joined_script_does_what_the_modules_do(tmp_path, script):
    files = MODULES if script == "app.js" else {script: join_modules(MODULES, "app.js")}
    for name, text in (files | {"package.json": '{"type": "module"}'}).items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)

    output = subprocess.check_output(["node", tmp_path / script], text=True, timeout=60)

    assert ["set up once", "app numbers 4 7 b", "imported late", "views/late.css"] == output.splitlines()


@pytest.mark.parametrize(
    ("source", "reason"),
    [
        ("export let count = 0;", "export let count"),
        ("export default 1;", "export default"),
        ("export const { a } = {};", "export const {"),
        ('export { one } from "./b.js";', "export { one }"),
        ('import * as all from "./b.js";', "import * as all"),
        ("import { one } from './b.js';", "cannot be joined"),
        ("const load = (name) => import(name);", "import(name)"),
        ('const url = import.meta.resolve("./b.js");', "import.meta.resolve"),
        ('import { two } from "./b.js";', "two, which b.js does not export"),
        ('import b from "./b.js";', "default, which b.js does not export"),
        ('import "./c.js";', "./c.js, which does not exist"),
        ('const load = () => import("./c.js");', "./c.js, which does not exist"),
        ('import "./a.js";', "import each other"),
        ('console.log(one);\nimport { one } from "./b.js";', "before any code"),
        ('const snippet = `\nimport pino from "pino";\n`;', "import pino"),
    ],
)
def test_what_would_behave_differently_is_refused_with_the_file_and_the_reason(source, reason):
    with pytest.raises(ValueError, match=r"a\.js") as refusal:
        join_modules({"a.js": source, "b.js": "export const one = 1;"}, "a.js")

    assert reason in str(refusal.value)
