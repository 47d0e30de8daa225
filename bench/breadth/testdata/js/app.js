import { Buffer } from 'node:buffer';
import { DurableObject } from 'cloudflare:workers';

const create = 'CREATE TABLE IF NOT EXISTS users (id INTEGER PRIMARY KEY, name TEXT, email TEXT, score REAL)';
const insert = 'INSERT OR REPLACE INTO users VALUES (?, ?, ?, random() / 1e9)';
const select = 'SELECT * FROM users LIMIT ?';

export class Room extends DurableObject {
  async fetch(request) {
    if (!request.headers.has('upgrade')) return new Response(await request.text());
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket, message) {
    socket.send(message);
  }

  webSocketClose(socket) {
    socket.close(1000);
  }

  echo(message) {
    return message;
  }

  put(key, value) {
    return this.ctx.storage.put(key, value);
  }

  get(key) {
    return this.ctx.storage.get(key);
  }

  insert(size) {
    const { sql } = this.ctx.storage;
    sql.exec(create);
    for (let id = 0; id < size; id++) sql.exec(insert, id, `Name ${id}`, `user${id}@example.com`);
    return size;
  }

  select(size) {
    return this.ctx.storage.sql.exec(select, size).toArray().length;
  }
}

const roomOf = (env) => env.ROOM.get(env.ROOM.idFromName('room'));
const lengthOf = async (response) => (await response.text()).length;
const cacheable = (text) => new Response(text, { headers: { 'cache-control': 'max-age=3600' } });

// Each of these makes one call and returns the size that it has handled.
const calls = {
  kv_put: ({ env, text }, key) => env.KV.put(key, text).then(() => text.length),
  kv_get: async ({ env }, key) => (await env.KV.get(key)).length,
  sql_create: ({ env }) => env.DB.exec(create).then(() => 0),
  async sql_insert({ env, size }) {
    const statement = env.DB.prepare(insert);
    const inserts = Array.from({ length: size }, (_, id) => statement.bind(id, `Name ${id}`, `user${id}@example.com`));
    return size === 1 ? (await inserts[0].run()).meta.changes : (await env.DB.batch(inserts)).length;
  },
  sql_select: async ({ env, size }) => (await env.DB.prepare(select).bind(size).all()).results.length,
  r2_put: async ({ env, text }, key) => (await env.FILES.put(key, text)).size,
  r2_get: async ({ env }, key) => lengthOf(await env.FILES.get(key)),
  queue_send: ({ env, text }) => env.JOBS.send({ text }).then(() => text.length),
  object_put: ({ env, text }, key) => roomOf(env).put(key, text).then(() => text.length),
  object_get: async ({ env }, key) => (await roomOf(env).get(key)).length,
  object_insert: ({ env, size }) => roomOf(env).insert(size),
  object_select: ({ env, size }) => roomOf(env).select(size),
  cache_put: ({ url, text }, key) => caches.default.put(`${url.origin}/${key}`, cacheable(text)).then(() => text.length),
  cache_match: async ({ url }, key) => lengthOf(await caches.default.match(`${url.origin}/${key}`)),
  fetch: async ({ origin, size }) => lengthOf(await fetch(`${origin}/${size}`)),
  service_rpc: async ({ env, text }) => (await env.CALLEE.echo({ text })).text.length,
  service_fetch: async ({ env, text }) => lengthOf(await env.CALLEE.fetch('http://callee/', { method: 'POST', body: text })),
  object_rpc: async ({ env, text }) => (await roomOf(env).echo({ text })).text.length,
  object_fetch: async ({ env, text }) => lengthOf(await roomOf(env).fetch('http://room/', { method: 'POST', body: text })),
  buffer({ text }) {
    const bytes = Buffer.from(text);
    const survives = (encoding) => Buffer.from(bytes.toString(encoding), encoding).equals(bytes);
    return ['utf8', 'base64', 'hex', 'latin1'].every(survives) ? bytes.length : 0;
  },
};

// Each of these handles the whole request.
const handlers = {
  websocket: ({ env, request }) => roomOf(env).fetch(request),
  upload: ({ origin, request }) => fetch(origin, { method: 'POST', body: request.body }),
  proxy: ({ origin, size }) => fetch(`${origin}/${size}`),
  form: async ({ request }) => new Response(`${(await (await request.formData()).get('file').arrayBuffer()).byteLength}`),
  gzip: ({ request }) => new Response(request.body.pipeThrough(new CompressionStream('gzip'))),
};

export default {
  async fetch(request, env) {
    const url = new URL(request.url);
    const name = url.pathname.slice(1);
    const job = { request, env, url, size: Number(url.searchParams.get('size')), origin: `http://${url.searchParams.get('origin')}` };
    if (name in handlers) return handlers[name](job);

    job.text = await request.text();
    let total = 0;
    for (let i = Number(url.searchParams.get('calls')); i > 0; i--) total += await calls[name](job, `key-${job.size}-${i}`);
    return new Response(`${total}`);
  },

  queue() {},
};
