// Takes a lock with a TTL. Arguments: the client's module, and the TTL in seconds.
const { Client } = await import(process.argv[2]);
const client = new Client({ ttlMs: 1000 * Number(process.argv[3]) });
await client.request("long/a", () => {});
await client.close();
