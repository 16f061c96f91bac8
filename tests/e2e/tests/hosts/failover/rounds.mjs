// Keeps clients of ioredis at work.
//
// Each round prints `NAME ok HOST`, or its error. HOST is the node that a client of Sentinel uses.
// `manual.mjs` is the example of docs/CLIENTS.md.

import assert from "node:assert";
import console from "node:console";
import { setTimeout as pause } from "node:timers/promises";
import { Cluster } from "ioredis";
import { client } from "./manual.mjs";

const { password, tls } = client.options;
const redisOptions = { password, tls, socketTimeout: 2000 };
const cluster = new Cluster([{ host: "10.77.0.1", port: 7701 }], { redisOptions });

async function work(name, redis) {
  redis.on("error", (error) => console.error(`${name}: ${error.message}`));
  for (let number = 0; ; number++) {
    try {
      for (let key = 0; key < 10; key++) {
        await redis.set(`${name} ${number} ${key}`, number);
        assert.equal(await redis.get(`${name} ${number} ${key}`), number);
      }
      console.log(`${name} ok ${redis.stream?.remoteAddress ?? "-"}`);
    } catch (error) {
      console.log(`${name} ${error.message}`);
    }
    await pause(300);
  }
}

await Promise.all([work("js-sentinel", client), work("js-cluster", cluster)]);
