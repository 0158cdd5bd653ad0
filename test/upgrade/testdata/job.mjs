// Runs a monitored job with the JavaScript client. Argument: its module.
const { Client } = await import(process.argv[2]);
const client = new Client();
const ran = await client.runJob("jobs/javascript", { holdMs: 1000, metadata: { overdue_after: "26h" } }, () => {});
await client.close();
if (!ran) throw new Error("jobs/javascript did not run");
