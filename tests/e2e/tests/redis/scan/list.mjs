// Prints what node-redis lists through a port: each name in hexadecimal digits.

import { Buffer } from 'node:buffer';
import { argv, stdout } from 'node:process';
import { createClient } from 'redis';

const client = await createClient({ url: `redis://127.0.0.1:${argv[2]}` }).connect();
for await (const name of client.scanIterator()) {
  stdout.write(`${Buffer.from(name).toString('hex')}\n`);
}
await client.quit();
