// Sessions, rate limits and messages of Node.js, with the settings of the libraries' READMEs.
//
// Usage: node sessions.mjs Libraries|Hiding PORT PORT PORT, with the Redis ports of three nodes.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, get } from "node:http";
import process from "node:process";
import { json } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";

import KeyvValkey from "@keyv/valkey";
import { createAdapter } from "@socket.io/redis-adapter";
import { RedisStore } from "connect-redis";
import express from "express";
import session from "express-session";
import Redis from "ioredis";
import Keyv from "keyv";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import { createClient } from "redis";
import { Mutex, Semaphore } from "redis-semaphore";
import { Server } from "socket.io";
import { io } from "socket.io-client";

const [part, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => `redis://127.0.0.1:${port}`);
const connect = (url) => createClient({ url }).connect();

async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `http://127.0.0.1:${server.address().port}`;
}

async function startSite(node) {
  const store = new RedisStore({ client: await connect(node), prefix: "myapp:" });
  const app = express();
  app.use(session({ store, resave: false, saveUninitialized: false, secret: "keyboard cat" }));
  app.get("/", (request, response) => {
    request.session.views = (request.session.views ?? 0) + 1;
    response.json(request.session.views);
  });
  const url = await listen(createServer(app));
  async function visit(cookie = "") {
    const [response] = await once(get(url, { headers: { cookie } }), "response");
    const views = await json(response);
    return { views, cookie: response.headers["set-cookie"]?.[0].split(";")[0] };
  }
  return { store, visit };
}

async function sitesShareSessions() {
  const [first, second, third] = await Promise.all(nodes.map(startSite));
  const { cookie } = await first.visit();
  assert.equal((await second.visit(cookie)).views, 2);
  assert.equal((await third.visit(cookie)).views, 3);
  await Promise.all(Array.from({ length: 30 }, () => first.visit()));
  assert.equal((await second.store.all()).length, 31);
  await third.store.clear();
  assert.equal(await first.store.length(), 0);
  assert.equal((await first.visit(cookie)).views, 1);
}

async function limitersShareOneLimit() {
  const ioredis = new Redis(nodes[0], { enableOfflineQueue: false });
  await once(ioredis, "ready");
  const limit = { points: 10, duration: 600 };
  const limiters = [
    new RateLimiterRedis({ ...limit, storeClient: ioredis }),
    new RateLimiterRedis({ ...limit, storeClient: await connect(nodes[1]), useRedisPackage: true }),
  ];
  const attempts = Array.from({ length: 40 }, (_, index) => limiters[index % 2].consume("user"));
  const refused = (await Promise.allSettled(attempts)).filter((it) => it.status === "rejected");
  for (const { reason } of refused) {
    // An error of the store is a rejection too.
    assert.ok(reason instanceof RateLimiterRes, reason);
    assert.ok(reason.msBeforeNext > 0);
  }
  assert.equal(refused.length, 30);
  assert.equal((await limiters[0].get("user")).consumedPoints, 40);
  await limiters[0].delete("user");
  assert.equal((await limiters[1].consume("user")).remainingPoints, 9);
}

async function startChat(node) {
  const [publisher, subscriber] = await Promise.all([connect(node), connect(node)]);
  const http = createServer();
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber) });
  // The adapter does not wait for its subscriptions, but they are answered before this.
  await subscriber.ping();
  const guest = io(await listen(http));
  await once(guest, "connect");
  return { server, guest };
}

async function socketsAreReachedThroughOtherNodes() {
  const chats = await Promise.all(nodes.map(startChat));
  const ids = chats.map(({ guest }) => guest.id).sort();
  for (const [index, { server }] of chats.entries()) {
    const heard = chats.map(({ guest }) => once(guest, "news"));
    server.emit("news", index);
    assert.deepEqual(await Promise.all(heard), [[index], [index], [index]]);
    // This waits for as many answers as PUBSUB NUMSUB counts.
    const sockets = await server.fetchSockets();
    assert.deepEqual(sockets.map(({ id }) => id).sort(), ids);
  }
}

async function keyvClearsItsNamespace() {
  for (const useSets of [true, false]) {
    // With sets, each write is a MULTI on the key and on the set of its namespace.
    const database = useSets ? 16 : 0;
    const open = (node, namespace) => new Keyv({ store: new KeyvValkey(`${node}/${database}`, { useSets }), namespace, throwOnErrors: true });
    const [one, same, other] = [open(nodes[0], "one"), open(nodes[1], "one"), open(nodes[2], "other")];
    const names = Array.from({ length: 50 }, (_, number) => `item${number}`);
    await Promise.all([...names.map((name) => one.set(name, name, 60_000)), other.set("item0", "stays")]);
    assert.deepEqual(await same.get(names), names);
    await same.clear();
    assert.deepEqual(await one.get(names), names.map(() => undefined));
    assert.equal(await other.get("item0"), "stays");
  }
}

// Only the log of the node tells that this write was refused.
async function keyvHidesARefusal() {
  const keyv = new Keyv({ store: new KeyvValkey(nodes[0], { useSets: true }), namespace: "hiding" });
  await keyv.on("error", () => {}).set("item", "refused");
  assert.equal(await keyv.get("item"), undefined);
}

async function semaphoresShareTheirPlaces() {
  const clients = nodes.map((node) => new Redis(node));
  for (const [places, make] of [[1, (it) => new Mutex(it, "mutex")], [4, (it) => new Semaphore(it, "pool", 4)]]) {
    const all = Array.from({ length: 9 }, (_, number) => make(clients[number % 3]));
    let [inside, most] = [0, 0];
    await Promise.all(all.map(async (lock) => {
      await lock.acquire();
      most = Math.max(most, ++inside);
      await setTimeout(100);
      inside--;
      await lock.release();
    }));
    assert.equal(most, places);
  }
}

const tests = [sitesShareSessions, limitersShareOneLimit, socketsAreReachedThroughOtherNodes];
const parts = {
  Libraries: [...tests, keyvClearsItsNamespace, semaphoresShareTheirPlaces],
  Hiding: [keyvHidesARefusal],
};
for (const test of parts[part]) {
  await test();
  process.stdout.write(`passed: ${test.name}\n`);
}
// The servers and connections would keep the program running.
process.exit(0);
