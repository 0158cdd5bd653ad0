"use strict";

// The counterpart of host.go for JavaScript.

const { execFile } = require("node:child_process");
const { promisify } = require("node:util");
const { Client } = require("../../../../client/js");

const [holdMs, ttlMs] = process.argv.slice(2, 4).map((seconds) => seconds * 1000);
const metadata = { overdue_after: process.argv[4] };
const report = ({ signal }) => promisify(execFile)("./report", { signal });

new Client().runJob("jobs/nightly", { holdMs, ttlMs, metadata }, report).then((ran) => {
  process.exitCode = ran ? 0 : 75;
});
