import { connect } from 'cloudflare:sockets';
import { DurableObject } from 'cloudflare:workers';

const cacheKey = 'https://cache.test/';

let closedSockets = 0;

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** Returns 24 MiB, which is more than a channel may have unread. */
function large() {
  let chunks = 24 * 16;
  return new ReadableStream({ pull: (c) => (chunks-- ? c.enqueue(new Uint8Array(64 << 10)) : c.close()) });
}

/** @param {Request | Response} message */
async function countLate({ body }) {
  await sleep(500);
  let size = 0;
  for await (const chunk of body) size += chunk.length;
  return size >> 20;
}

export class Room extends DurableObject {
  /** @param {Request} request */
  async fetch(request) {
    return new Response(request.method === 'POST' ? await countLate(request) : large());
  }

  store() {
    return caches.default.put(cacheKey, new Response('hit', { headers: { 'cache-control': 'max-age=600' } }));
  }

  /** @param {Blob} name */
  async idOf(name) {
    return `${this.env.ROOM.idFromName(await name.text())}`;
  }
}

/** @param {WebSocket} socket */
const nextMessage = (socket) => new Promise((resolve) => socket.addEventListener('message', ({ data }) => resolve(data)));

/** @type {Record<string, (env: any, argument: string, ctx: any) => unknown>} */
const routes = {
  log: () => console.error(new Error('marker')),
  timer: () => (setTimeout(() => { throw new Error('in a timer'); }), sleep(10)),
  write: (env) => env.NOTES.put('k', 'v'),
  read: (env, key) => env.NOTES.get(key),
  begin: (env) => env.DB.prepare('BEGIN').run(),
  async transaction(env) {
    const db = env.DB.withSession();
    for (const sql of ['BEGIN', 'CREATE TABLE IF NOT EXISTS t (n)', 'COMMIT']) await db.prepare(sql).run();
    return 'committed';
  },
  late: (env, key, ctx) => new Response(new ReadableStream({
    async start(c) {
      await sleep(20);
      ctx.waitUntil(sleep(200).then(() => routes.transaction(env)).then((text) => env.NOTES.put(key, text)));
      c.close();
    },
  })),
  store: (env) => env.ROOM.getByName('a').store(),
  async cached(env, step) {
    if (step === 'store') await routes.store(env);

    // A call cannot end while microtasks are running.
    const microtasks = async () => { for (let i = 0; i < 1000; i++) await i; };
    const lookup = caches.default.match(cacheKey);
    const isInstant = await Promise.race([lookup.then(() => true), microtasks()]);
    return (await lookup) ?? (isInstant ? 'miss without a call' : 'miss');
  },
  download: async (env) => countLate(await env.ROOM.getByName('a').fetch('http://room/')),
  upload: (env) => env.ROOM.getByName('a').fetch('http://room/', { method: 'POST', body: large() }),
  ids: async (env) => (await env.ROOM.get(env.ROOM.newUniqueId()).idOf(new Blob(['é x']))) === `${env.ROOM.idFromName('é x')}`,
  async tcp(_env, address) {
    const socket = connect(address);
    await socket.writable.getWriter().write(new TextEncoder().encode('GET / HTTP/1.0\r\n\r\n'));
    return new Response(socket.readable).text();
  },
  dial: (_env, address) => nextMessage(new WebSocket(`ws://${address}/`)),
  events() {
    const send = (controller, text) => controller.enqueue(new TextEncoder().encode(text));
    const closedBefore = closedSockets;
    let remaining = 5; // after the next WebSocket has closed
    async function pull(controller) {
      await sleep(100);
      if (closedSockets === closedBefore || remaining-- > 0) return send(controller, '\n');

      send(controller, 'data: done\n\n');
      controller.close();
    }
    return new Response(new ReadableStream({ pull }), { headers: { 'content-type': 'text/event-stream' } });
  },
  socket(env, key) {
    const [client, server] = Object.values(new WebSocketPair());
    server.addEventListener('close', () => closedSockets++);
    server.accept();
    if (key) server.addEventListener('close', ({ code }) => sleep(100).then(() => env.NOTES.put(key, `${code}`)));
    server.addEventListener('message', async () => server.send(await routes.transaction(env).catch(String)));
    return new Response(null, { status: 101, webSocket: client });
  },
};

export default {
  /** @type {(request: Request, env: any, ctx: any) => Promise<Response>} */
  async fetch(request, env, ctx) {
    const { pathname, search } = new URL(request.url);
    const result = await (async () => routes[pathname.slice(1)]?.(env, search.slice(1), ctx))().catch(String);
    return result instanceof Response ? result : new Response(`${result}`);
  },
};
