// Cluster clients of ioredis work while the hosts change, and then ask about all keys.
//
// Usage: node old_maps.mjs PORT. Each round of work prints "round", and each error or wrong result another line.
// SIGUSR1 ends the work. Each client then sends one command that covers all keys.

import { once } from 'node:events';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Cluster } from 'ioredis';

const KEYS = Array.from({ length: 3000 }, (_, number) => `key${number}`);
const CHANNELS = Array.from({ length: 12 }, (_, number) => `channel${number}`);
const print = (line) => process.stdout.write(`${line}\n`);
const each = (list, call) => Promise.all(list.map(call));
const store = (client, keys) => each(keys, (key) => client.set(key, 1));
const inTurn = (list, call) => list.reduce((last, it) => last.then(() => call(it)), Promise.resolve());
const sum = async (client, ask) => (await each(client.nodes('master'), ask)).reduce((a, b) => a + b);
const size = (client) => sum(client, (node) => node.dbsize());

async function connect(options) {
  const client = new Cluster([{ host: '127.0.0.1', port: Number(process.argv[2]) }], options);
  await once(client, 'ready');
  return client.on('error', () => {});
}

async function flush(client) {
  // No node may still be flushing when the keys are stored again.
  const ended = await Promise.allSettled(client.nodes('master').map((node) => node.flushdb()));
  const other = await connect();
  const left = await size(other);
  await store(other, KEYS);
  other.disconnect();
  const failed = ended.find((it) => it.reason);
  if (failed) throw failed.reason;
  return KEYS.length - left;
}

const WORK = {
  reads: (client, keys) => each(keys, (key) => client.get(key)),
  writes: (client, keys) => inTurn(keys, (key) => client.set(key, 1)),
  pipelines: store,
  'runs transactions': (client, keys) => inTurn(keys, (key) => client.multi().set(key, 1).expire(key, 3600).exec()),
  'runs scripts': (client, keys) => inTurn(keys, (key) => client.eval("redis.call('set', KEYS[1], 1)", 1, key)),
  publishes: (client, keys) => inTurn(keys, (key) => client.spublish(key, 1)),
  'is idle': () => {},
};
const QUESTIONS = {
  SCAN: (client) => sum(client, async (node) => (await node.scanStream({ count: 500 }).toArray()).flat().length),
  KEYS: (client) => sum(client, async (node) => (await node.keys('*')).length),
  DBSIZE: size,
  FLUSHDB: flush,
};

// ioredis passes the error of a single node on, so the program has to refresh the map.
async function askAndRefresh(client, question) {
  try {
    return await question(client);
  } catch (error) {
    if (!error.message.startsWith('CLUSTERDOWN')) throw error;
    await promisify(client.refreshSlotsCache).call(client);
    return question(client);
  }
}

async function checkMessages(subscriber, publisher) {
  const missing = new Set(CHANNELS);
  subscriber.on('smessage', (channel) => missing.delete(channel));
  for (const until = Date.now() + 20_000; missing.size > 0 && Date.now() < until; await pause(50)) {
    await each([...missing], (channel) => publisher.spublish(channel, 1));
  }
  if (missing.size > 0) throw new Error(`none on ${[...missing]}`);
}

async function report(what, call) {
  try {
    return await call();
  } catch (error) {
    print(`${what}: ${error.message}`);
  }
}

let isWorking = true;
process.on('SIGUSR1', () => (isWorking = false));
const clients = [];
for (const question of Object.keys(QUESTIONS)) {
  for (const kind of Object.keys(WORK)) {
    const client = await connect();
    await store(client, clients.length === 0 ? KEYS : KEYS.slice(0, 50));
    clients.push({ kind, question, client });
  }
}
const [publisher, subscriber] = await each([{}, { shardedSubscribers: true }], (it) => connect(it));
await each(CHANNELS, (channel) => subscriber.ssubscribe(channel));
for (let first = 0; isWorking; first = (first + 20) % KEYS.length) {
  const keys = KEYS.slice(first, first + 20);
  await each(clients, ({ kind, client }) => report(`a client that ${kind}`, () => WORK[kind](client, keys)));
  print('round');
  await pause(50);
}
for (const { kind, question, client } of clients) {
  const [what, ask] = [`${question} of a client that ${kind}`, QUESTIONS[question]];
  const getsNoMoved = kind === 'is idle' || kind === 'pipelines';
  const count = await report(what, () => (getsNoMoved ? askAndRefresh(client, ask) : ask(client)));
  if (count !== undefined && count !== KEYS.length) print(`${what}: ${count} keys`);
}
await report('sharded messages', () => checkMessages(subscriber, publisher));
process.exit();
