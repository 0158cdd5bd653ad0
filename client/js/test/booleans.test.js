"use strict";

const assert = require("node:assert/strict");
const { test } = require("node:test");
const { CLIENT_OPTIONS, JOB_OPTIONS, LEAD_OPTIONS, REQUEST_OPTIONS, checkOptions } = require("../src/options");

test("a boolean is no time, for any option", () => {
  for (const rules of [CLIENT_OPTIONS, JOB_OPTIONS, LEAD_OPTIONS, REQUEST_OPTIONS]) {
    const times = Object.keys(rules).filter((name) => name.endsWith("Ms"));
    assert.notEqual(times.length, 0);
    for (const name of times) {
      for (const flag of [true, false]) {
        assert.throws(() => checkOptions({ [name]: flag }, rules), { name: "TypeError", message: new RegExp(name) });
      }
    }
  }
});
