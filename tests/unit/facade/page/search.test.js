// A click on a value makes a query that finds the messages with that value.
import assert from "node:assert/strict";
import { test } from "node:test";
import { dimensionTerm, groupTerm } from "./search.js";

test("a group with the longest counted value also finds the longer values that it stands for", () => {
  const start = "s".repeat(100);

  assert.equal(groupTerm("@service", start), `@service="${start}"*`);
  assert.equal(groupTerm("path", start), `path="${start}"*`);
});

test("a shorter group, and a whole value of any length, are searched for exactly", () => {
  assert.equal(groupTerm("@service", "s".repeat(99)), `@service=${"s".repeat(99)}`);
  assert.equal(dimensionTerm("@service", { value: "s".repeat(100) }), `@service=${"s".repeat(100)}`);
});
