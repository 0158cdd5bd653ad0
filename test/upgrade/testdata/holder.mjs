// Holds locks with the JavaScript client of a release until its input ends. Arguments: its module, and namespaces.
import { once } from "node:events";

const [module, ...namespaces] = process.argv.slice(2);
const { Client } = await import(module);
const client = new Client({ ttlMs: 10_000 });
const inputEnds = once(process.stdin.resume(), "end");

let missing = namespaces.length;
const hold = async (lock) => {
  if (--missing === 0) console.log("held");
  await inputEnds;
  lock.signal.throwIfAborted();
  lock.report(0);
};
await Promise.all(namespaces.map((namespace) => client.request(`${namespace}/javascript`, hold)));
await client.close();
