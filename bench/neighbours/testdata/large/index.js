// Reads and writes large amounts of data; see large.go.
import { DurableObject } from 'cloudflare:workers';

/** @type {(name: string, megabytes: number) => string} */
const createTable = (name, megabytes) => `CREATE TABLE IF NOT EXISTS ${name} AS
  WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < ${megabytes * 1000}) SELECT hex(zeroblob(500)) AS body FROM c`;

/** @type {(call: () => Promise<unknown>) => Promise<unknown[]>} */
const sixteen = (call) => Promise.all(Array.from({ length: 16 }, call));

/** @type {(stream: ReadableStream) => Promise<void>} */
const drain = (stream) => stream.pipeTo(new WritableStream());

export class Report extends DurableObject {
  /** @returns {number} */
  read() {
    const rows = 'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 10000) SELECT hex(zeroblob(500)) FROM c';
    return this.ctx.storage.sql.exec(rows).toArray().length;
  }
}

/** @type {Record<string, (env: Record<string, any>) => Promise<unknown>>} */
const routes = {
  '/fill/sql30': (env) => env.DB.prepare(createTable('events', 30)).run(),
  '/fill/sql10': (env) => env.DB.prepare(createTable('events', 10)).run(),
  '/fill/bucket': (env) => env.VALUES.put('large', new Uint8Array(8e6)),
  '/fill/blob': (env) => env.FILES.put('large', new Uint8Array(8e6)),
  '/sql': (env) => env.DB.prepare('SELECT * FROM events').all(),
  '/bucket': (env) => sixteen(async () => drain(await env.VALUES.get('large', 'stream'))),
  '/blob': (env) => sixteen(async () => drain((await env.FILES.get('large')).body)),
  '/object': (env) => env.REPORTS.get(env.REPORTS.newUniqueId()).read(),
  '/put'(env) {
    const value = new Uint8Array(8e6);
    return Promise.all([1, 2].map((key) => env.VALUES.put(`${key}`, value)));
  },
  '/small': (env) => Promise.all([env.DB.prepare('SELECT hex(zeroblob(100000))').all(), env.VALUES.get('none')]),
};

export default {
  /** @type {(request: Request, env: Record<string, any>) => Promise<Response>} */
  async fetch(request, env) {
    const url = new URL(request.url);
    // This stands for a sign-in check. Without it, the CPU limit would turn most visitors away.
    await new Promise((resolve) => setTimeout(resolve, Number(url.searchParams.get('wait'))));
    try {
      await routes[url.pathname]?.(env);
      return new Response('done');
    } catch (error) {
      return new Response(String(error), { status: 503 });
    }
  },
};
