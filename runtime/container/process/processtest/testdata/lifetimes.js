import { connect } from 'cloudflare:sockets';
import { setTimeout as sleep } from 'node:timers/promises';

const call = async (path) => (await fetch(`http://origin.test/${path}`)).text();

let id;
let loaded;
let kept;
let lock = Promise.resolve();
let ticks = 0;
let feed;
const spare = [];

function locked(work) {
  lock = lock.then(work);
  return lock;
}

// The client leaves during the first call.
const slowWork = () => call('leave').then(() => sleep(300)).then(() => call('finish'));

// Returns a function that makes a round trip to an echo server.
function open(address) {
  const socket = connect(address);
  const [writer, reader] = [socket.writable.getWriter(), socket.readable.getReader()];
  return async () => {
    await writer.write(new Uint8Array([7]));
    return (await reader.read()).value[0];
  };
}

const routes = {
  id: () => (id ??= crypto.randomUUID()),
  handler: () => locked(slowWork),
  body: () => new Response(new ReadableStream({ start: () => sleep(50).then(() => locked(slowWork)) })),
  lock: () => locked(() => 'free'),
  preload: () => void (loaded = sleep(700).then(() => call('loaded'))),
  loaded: () => loaded,

  async loop() {
    for (;;) await call('tick').catch(() => {}).then(() => sleep(5)).then(() => ticks++);
  },
  endlessWork: (_, context) => context.waitUntil(routes.loop()),
  async stopped() {
    const before = ticks;
    await sleep(200);
    return ticks === before;
  },

  hang: () => new Promise(() => {}),
  spin: () => void setTimeout(() => { for (;;); }, 700),
  immediates: () => void setImmediate(routes.immediates),

  pool: (address) => (kept ??= open(address))(),
  leak: (address) => open(address)(),
  async hold(address) {
    const query = open(address);
    await query();
    await call('hold');
    return query();
  },
  async fill(address) {
    spare.push(...Array.from({ length: 20 }, () => open(address)));
    await Promise.all(spare.map((query) => query()));
    await call('fill');
  },
  async borrow() {
    const queries = kept ? [kept] : spare;
    await call('borrow');
    return [...new Set(await Promise.all(queries.map((query) => query())))];
  },

  async dial(address) {
    feed = new WebSocket(`ws://${address}/`);
    await new Promise((resolve) => feed.addEventListener('open', resolve));
  },
  read: () => call('read'),
  async send(path) {
    await call(path);
    const message = new TextEncoder().encode(path);
    feed.send(message);
    message.fill(0);
    await sleep(200); // a message that does not wait gets time to arrive
  },
  deliver: (path) => routes.send(path).then(() => call('received')),
};

export default {
  async fetch(request, _env, context) {
    const { pathname, search } = new URL(request.url);
    const result = await routes[pathname.slice(1)]?.(search.slice(1), context);
    return result instanceof Response ? result : new Response(String(result));
  },
};
