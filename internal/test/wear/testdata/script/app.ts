// A request for /OPERATION/ID runs the operation in the handler, and one for /object/OPERATION/ID in a Durable Object.
import { DurableObject } from 'cloudflare:workers';

interface Env {
  ORIGIN: string;
  KV: KVNamespace;
  DB: D1Database;
  FILES: R2Bucket;
  JOBS: Queue<string>;
  ROOMS: DurableObjectNamespace<Room>;
}

const operations: Record<string, (env: Env, id: string, request: Request) => unknown> = {
  request() {},
  log: (_, id) => console.log(id),
  throw(_, id) {
    throw new Error(id);
  },

  fetch: async (env, id) => (await fetch(`${env.ORIGIN}/request/${id}`)).text(),
  unread: async (env, id) => (await fetch(`${env.ORIGIN}/events/${id}`)).status,
  async partly(env, id) {
    const reader = (await fetch(`${env.ORIGIN}/events/${id}`)).body?.getReader();
    await reader?.read();
    reader?.releaseLock();
  },
  endless: (env, id) => fetch(`${env.ORIGIN}/endless/${id}`),
  upload: (_, __, request) => request.arrayBuffer(),
  socket() {
    const [client, server] = Object.values(new WebSocketPair());
    server.accept();
    server.addEventListener('message', (event) => server.send(event.data));
    return new Response(null, { status: 101, webSocket: client });
  },

  async keys(env, id) {
    await env.KV.put(id, id);
    await env.KV.list({ prefix: id });
    await env.KV.delete(id);
  },
  sql(env, id) {
    const statements = ['CREATE TABLE IF NOT EXISTS t (id)', 'DELETE FROM t', `INSERT INTO t VALUES (${id})`];
    return env.DB.batch(statements.map((sql) => env.DB.prepare(sql)));
  },
  async blob(env, id) {
    await env.FILES.put(id, id);
    await env.FILES.get(id); // its body stays unread
    await env.FILES.delete(id);
  },
  queue: (env, id) => env.JOBS.send(id),
  call: (env, id) => env.ROOMS.getByName('callee').save(id),
  ephemeral: (env, id) => env.ROOMS.getByName(id).saveBriefly(id),
};

async function run(request: Request, env: Env): Promise<Response> {
  const [, name, id] = new URL(request.url).pathname.replace(/^\/object/, '').split('/');
  const result = await operations[name || 'request'](env, id, request);
  return result instanceof Response ? result : new Response('ok');
}

export class Room extends DurableObject<Env> {
  fetch(request: Request): Promise<Response> {
    return run(request, this.env);
  }

  save(id: string): Promise<void> {
    return this.ctx.storage.put('id', id);
  }

  async saveBriefly(id: string): Promise<void> {
    await this.save(id);
    await this.ctx.storage.setAlarm(Date.now() + 100);
  }

  alarm(): Promise<void> {
    return this.ctx.storage.deleteAll();
  }
}

export default {
  fetch(request: Request, env: Env): Promise<Response> {
    const inObject = new URL(request.url).pathname.startsWith('/object/');
    return inObject ? env.ROOMS.getByName('busy').fetch(request) : run(request, env);
  },
};
