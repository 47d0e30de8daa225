// Clients of an echo server: forgotten ones, pools and global ones.
import { connect } from 'cloudflare:sockets';

/** @param {number} ms */
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

let opened = 0;

/** @param {string} address */
function open(address) {
  opened++;
  const socket = connect(address);
  const [writer, reader] = [socket.writable.getWriter(), socket.readable.getReader()];
  const query = (text = '\x07') => writer.write(new TextEncoder().encode(text)).then(() => reader.read()).then(({ value }) => value[0]);
  return { socket, query };
}

/** @type {Record<string, ReturnType<typeof open> | undefined>} */
const shared = {};

/** @param {string} address */
function pooled(address) {
  if (shared.pool) return shared.pool;

  const client = (shared.pool = open(address));
  void client.socket.closed.then(() => shared.pool === client && (shared.pool = undefined));
  return client;
}

/** @param {string} address */
function reconnecting(address) {
  const client = open(address);
  void client.socket.closed.then(() => sleep(50)).then(() => reconnecting(address));
  return client.query();
}

/** @type {Record<string, (address: string) => unknown>} */
const routes = {
  opened: () => opened,
  forget: (address) => open(address).query(),
  async close(address) {
    const client = open(address);
    await client.query();
    await client.socket.close();
  },
  reconnecting,
  first: (address) => (shared.first ??= open(address)).query(),
  second: (address) => (shared.second ??= open(address)).query(),
  postgres: (address) => (shared.postgres ??= open(address)).query('\x07Z\0\0\0\x05I'),
  redis: (address) => (shared.redis ??= open(address)).query('\x07\r\n'),
  forgetIdle: (address) => open(address).query('Z\0\0\0\x05I'),
  forgetTransaction: (address) => open(address).query('Z\0\0\0\x05T'),
  forgetSessionLock: (address) => open(address).query('select pg_advisory_lock(1) Z\0\0\0\x05I'),
  forgetMySQLTransaction: (address) => open(address).query('\x06\0\0\0\x03BEGIN'),
  forgetMySQLLock: (address) => open(address).query("select get_lock('job', 0)"),
  async unlock(address) {
    shared.unlocked ??= open(address);
    await shared.unlocked.query('select pg_advisory_lock(1) Z\0\0\0\x05T');
    return shared.unlocked.query('\x07 pg_advisory_unlock(1) Z\0\0\0\x05I');
  },
  pool: (address) => pooled(address).query(),
  async discard(address) {
    await routes.pool(address);
    await pooled(address).socket.close();
    shared.pool = undefined;
  },
  async fail(address) {
    await routes.discard(address);
    return new Response('failed', { status: 500 });
  },
};

export default {
  async fetch(request) {
    const { pathname, search } = new URL(request.url);
    const result = await routes[pathname.slice(1)]?.(search.slice(1));
    return result instanceof Response ? result : new Response(String(result));
  },
};
