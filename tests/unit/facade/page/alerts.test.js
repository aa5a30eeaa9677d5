// The alert form stores the rule that it shows.
import assert from "node:assert/strict";
import { test } from "node:test";
import { select, shown, textOf, textsOf } from "./rendering.js";
import { RuleForm } from "../../../../facade/page/alerts/rule-form.js";
import { Pairs, Seen } from "../../../../facade/page/alerts/shared.js";
import { sequence, serve, timeAt } from "./server.js";

const DESTINATIONS = [{ name: "ops", kind: "slack" }];
const RULE = { name: "errors", query: "level=error", notify: ["ops"] };

const formOf = (changes) =>
  shown(RuleForm, { initial: { ...RULE, ...changes }, destinations: DESTINATIONS, onSaved() {} });

/** The requests that submitting a form sends. */
async function submitted(changes) {
  const requests = serve(({ path }) => (path === "/v1/outline" ? { is_computed: true } : {}));
  await select(formOf(changes), "form")[0].props.onSubmit({ preventDefault() {} });
  return requests;
}

const saved = async (changes) => JSON.parse((await submitted(changes)).at(-1).body);

test("saving an unchanged rule keeps all its options", async () => {
  const options = { above: 0, window: "1m", for: "2m", every: "30s", delay: "5s", remind: "1h", cooldown: "9m" };
  const notes = { severity: "critical", runbook: "https://wiki.example.com/", labels: { team: "a=b", tier: "" } };
  notes.title = "{host} is slow";
  const rule = await saved({ kind: "above", by: ["host", "app"], topic: ["web"], ...options, ...notes });

  assert.deepEqual(rule, { query: RULE.query, notify: ["ops"], by: "host,app", topic: "web", ...options, ...notes });
});

test("a rule has only the options of its kind", async () => {
  const common = { query: RULE.query, notify: ["ops"], labels: {} };

  assert.deepEqual(await saved({ kind: "any" }), common);
  assert.deepEqual(await saved({ kind: "any", new: "7d" }), { ...common, new: "7d" });
  assert.deepEqual(await saved({ kind: "absent", absent: "26h" }), { ...common, absent: "26h" });
  assert.deepEqual(await saved({ kind: "any", computed: true, window: "1h" }), { ...common, window: "1h" });
});

test("a query is stored as it is typed, and a new table gets a window", async () => {
  const query = "x | stats count()";
  const rule = await saved({ name: undefined, query });

  assert.equal(rule.query, query);
  assert.equal(rule.window, "5m");
  assert.equal((await saved({ query })).query, query);
});

test("a rule without a destination is not sent", async () => {
  assert.deepEqual(await submitted({ notify: [] }), []);
});

test("the form lists a destination of the rule that is no longer configured", () => {
  const [destinations] = select(formOf({ notify: ["old"] }), "fieldset");

  assert.deepEqual(textsOf(destinations, "label"), ["ops (slack)", "old (not configured)"]);
  assert.deepEqual(
    select(destinations, "input").map(({ props }) => props.checked),
    [false, true],
  );
});

test("a group shows missing values and control characters", () => {
  assert.equal(textOf(shown(Pairs, { pairs: { host: null, n: 0, app: "a\u202e" } })), "host=(none) n=0 app=a\\u202e");
});

test("ten groups are listed, and the others counted", () => {
  const groups = sequence(1, 12).map((host) => ({ group: { host }, last_seen: timeAt(0), overdue: host === 1 }));
  const items = (count) => textsOf(shown(Seen, { title: "Watched", count, groups: groups.slice(0, count) }), "li");

  assert.match(items(12)[0], /^host=1 last seen 22 Dec, 14:00, overdue$/);
  assert.deepEqual(items(12).slice(10), ["and 2 more"]);
  assert.equal(items(10).length, 10);
});
