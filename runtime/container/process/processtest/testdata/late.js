// A Worker that forgets its timers, beside a cache, a limiter and a pool that need theirs.
import { connect } from 'cloudflare:sockets';
import { AsyncLocalStorage } from 'node:async_hooks';
import net from 'node:net';

const lateMs = 3500;
const tickMs = 100;

const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const put = (path) => fetch(`http://origin.test/${path}`, { method: 'PUT' });

const outcomes = {};
const record = (name, work) => Promise.try(work).then(() => 'ok', (error) => error.message).then((outcome) => (outcomes[name] = outcome));

const jobs = [];
let limiter;
function limited(job) {
  limiter ??= setInterval(() => jobs.shift()?.(), tickMs);
  return new Promise((resolve) => jobs.push(() => resolve(job())));
}

setInterval(() => record('startup', () => put('startup')), tickMs);

const send = (writer, text) => writer.write(Uint8Array.from(text, (character) => character.charCodeAt(0)));
const open = (address) => connect(address).writable.getWriter();

const messages = {
  ping: 'PING\n',
  postgresPing: 'Q\0\0\0\x0dSELECT 1\0',
  postgresEnd: 'X\0\0\0\x04',
  mysqlPing: '\x01\0\0\0\x0e',
  redis: '*1\r\n$4\r\nPING\r\n*2\r\n$3\r\nDEL\r\n$5\r\nlease\r\n',
};

const queries = {
  postgres: 'Q\0\0\0\x15DELETE FROM jobs\0',
  postgresPrepared: 'B\0\0\0\x14\0s1\0\0\x01\0\0\0\x01',
  mysql: '\x11\0\0\0\x03DELETE FROM jobs',
  mongodb: '\x40\0\0\0\x01\0\0\0\0\0\0\0\xdd\x07\0\0\0\0\0\0\0\x2b\0\0\0\x02update\0',
};

const routes = {
  outcome: (name) => outcomes[name] ?? '',
  forget() {
    setTimeout(() => record('timely', () => put('timely')), 600);
    setTimeout(() => record('deadline', () => put('deadline')), lateMs);
    setTimeout(() => record('cache', () => {}), lateMs);
    void sleep(lateMs).then(() => record('sleep', () => put('sleep')));
    AbortSignal.timeout(lateMs).addEventListener('abort', () => record('signal', () => put('signal')));
    setInterval(() => record('heartbeat', () => put('heartbeat')), tickMs);
    setInterval(() => setTimeout(() => record('jitter', () => put('jitter')), 1), tickMs);
  },
  limited: () => limited(() => put('job')).then(() => 'ok', (error) => error.message),
  bound: () => limited(AsyncLocalStorage.bind(() => put('job'))).then(() => 'ok'),

  dial: (address) => void sleep(lateMs).then(() => record('dial', () => send(open(address), 'late'))),
  async queries(address) {
    for (const [name, query] of Object.entries(queries)) {
      const writer = open(address);
      await send(writer, 'hello\r\n');
      setTimeout(() => record(name, () => send(writer, query)).then(() => record('rest', () => send(writer, 'S\0\0\0\x04'))), lateMs);
    }
  },
  // A heartbeat that opens a client for each beat.
  beat(address) {
    async function beat() {
      const socket = connect(address);
      const writer = socket.writable.getWriter();
      await send(writer, queries.postgres);
      await send(writer, messages.postgresEnd);
      await socket.close();
    }
    const schedule = () => setTimeout(() => record('beat', beat).then(schedule), 3 * tickMs);
    schedule();
  },
  commands(address) {
    const [host, port] = address.split(':');
    const socket = net.connect(Number(port), host).on('data', (data) => (outcomes.replies = (outcomes.replies ?? '') + data));
    setTimeout(() => {
      for (const command of ['DEL', 'SET', 'ECHO']) socket.write(`*1\r\n$${command.length}\r\n${command}\r\n`);
    }, lateMs);
  },
  // The timeout stands for another request, whose commands must not join the batch that a driver writes in its immediate.
  immediates() {
    const interval = setInterval(async () => {
      clearInterval(interval);
      const order = [];
      const other = sleep(0).then(() => order.push('other'));
      clearImmediate(setImmediate(() => order.push('cleared')));
      setImmediate((name) => order.push(name), 'batch');
      await Promise.resolve().then(() => order.push('microtask'));

      while (!order.includes('other')) await new Promise(setImmediate);
      await other;
      outcomes.order = `${order}.`;
    }, lateMs);
  },
  async pool(address) {
    const socket = connect(address);
    const writer = socket.writable.getWriter();
    const reader = socket.readable.getReader();
    let echo = '';
    const listen = () => reader.read().then(({ value }) => value && ((outcomes.echo = echo += new TextDecoder().decode(value)), listen()));
    listen().catch(() => {});

    for (const [name, message] of Object.entries(messages)) setTimeout(() => record(name, () => send(writer, message)), lateMs);
    void sleep(lateMs).then(() => record('beside', () => put('beside')));

    // The pool closes its socket, and connects again after a pause.
    socket.closed.finally(() => setTimeout(() => record('reconnect', () => send(open(address), 'hello')), tickMs)).catch(() => {});
    setTimeout(() => record('close', () => socket.close()), lateMs + 1000);
    await send(writer, 'hello\r\n');
    await sleep(tickMs);
  },
};

export default {
  async fetch(request) {
    const { pathname, search } = new URL(request.url);
    return new Response(String(await routes[pathname.slice(1)]?.(search.slice(1))));
  },
};
