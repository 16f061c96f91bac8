// The Redis clients of Node.js at work: node-redis and ioredis, each as a client of one node and as
// a client of the whole cluster.
//
// Usage: node clients.mjs RESP_PORT CLUSTER_PORT…
//
// Each client writes and reads new values in rounds. After a round in which all answers were right,
// the program prints the name of the client and the ports of the cluster that the client knows.

import { setTimeout as pause } from "node:timers/promises";
import { Cluster, Redis } from "ioredis";
import { createClient, createCluster } from "redis";

const [resp, ...cluster] = process.argv.slice(2).map(Number);
const host = "127.0.0.1";

const clients = {
  "node-redis": async () => {
    const client = createClient({ socket: { host, port: resp } });
    await client.on("error", report).connect();
    const add = (pipeline, [name, ...args]) => pipeline[name](...args);
    const send = (commands) => commands.reduce(add, client.multi()).execAsPipeline();
    return { client, send, ports: () => [] };
  },
  "node-redis-cluster": async () => {
    const rootNodes = cluster.map((port) => ({ socket: { host, port } }));
    const client = createCluster({ rootNodes });
    await client.on("error", report).connect();
    const ports = () => client.masters.map((node) => node.port);
    return { client, send: (commands) => sendAll(client, commands), ports };
  },
  "ioredis": async () => {
    const client = new Redis(resp, host).on("error", report);
    const send = async (commands) => {
      const answers = await client.pipeline(commands).exec();
      return answers.map(([error, answer]) => error ?? answer);
    };
    return { client, send, ports: () => [] };
  },
  "ioredis-cluster": async () => {
    const client = new Cluster(cluster.map((port) => ({ host, port }))).on("error", report);
    const ports = () => client.nodes("master").map((node) => node.options.port);
    return { client, send: (commands) => sendAll(client, commands), ports };
  },
};

// A pipeline object of these libraries reaches only one node. Commands that are given without
// waiting for answers reach all nodes, and those for the same node are sent together.
async function sendAll(client, commands) {
  const answers = commands.map(([name, ...args]) => client[name](...args));
  const ended = await Promise.allSettled(answers);
  return ended.map((answer) => answer.reason ?? answer.value);
}

function report(error) {
  console.error(error.message);
}

function check(command, answer, expected) {
  if (answer !== expected) throw new Error(`${command.join(" ")}: ${answer}`);
}

async function work(name, connect) {
  const { client, send, ports } = await connect();
  // The first round has 10,000 commands.
  let count = 5_000;
  for (let round = 1; ; round++) {
    const keys = Array.from({ length: count }, (_, at) => `${name} ${round} ${at}`);
    const commands = keys.flatMap((key) => [["set", key, `value of ${key}`], ["get", key]]);
    const expected = keys.flatMap((key) => ["OK", `value of ${key}`]);
    try {
      const answers = await send(commands);
      commands.forEach((command, at) => check(command, answers[at], expected[at]));
      for (const key of keys.slice(0, 100)) {
        check(["get", key], await client.get(key), `value of ${key}`);
      }
      console.log([name, ...ports().sort((a, b) => a - b)].join(" "));
      count = 200;
    } catch (error) {
      console.error(`${name}: ${error.message}`);
    }
    await pause(100);
  }
}

await Promise.all(Object.entries(clients).map(([name, connect]) => work(name, connect)));
