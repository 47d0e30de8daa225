// One table of probes runs against each kind of stub.
import { DurableObject, env, exports, RpcStub, RpcTarget, WorkerEntrypoint } from 'cloudflare:workers';
import { errorName, fresh, outcome, show, sleep, until } from './helpers.js';

class Counter extends RpcTarget {
  #count = 0;
  own = 'private';

  constructor(log = []) {
    super();
    this.log = log;
  }

  add(n = 1) { return (this.#count += n); }
  get count() { return this.#count; }
  child() { return new Counter(this.log); }
  [Symbol.dispose]() { this.log.push(`disposed at ${this.#count}`); }
}

class QuotaError extends Error {
  name = 'QuotaError';
  limit = { daily: 3 };
}

class Point { x = 1; }

const failures = {
  range: () => new RangeError('too far'), custom: () => new QuotaError('full'), dom: () => new DOMException('stop', 'AbortError'),
  text: () => 'only text', object: () => ({ code: 1 }),
};

const withMethods = (Base) => class extends Base {
  log = [];
  arrow = () => 'own';

  echo(...args) { return args; }
  same(value) { return value; }
  record(entry) { this.log.push(entry); }
  recorded() { return this.log; }
  get answer() { return { nested: { value: 42 } }; }
  fail(kind) { throw failures[kind](); }
  instance() { return new Point(); }
  alarm() {}
  counter() { return new Counter(this.log); }
  several() { return { counter: this.counter(), double: (n) => 2 * n, list: [this.counter()], label: 'x' }; }
  disposable() { return { [Symbol.dispose]: () => this.record('result disposed') }; }
  adder(a) { return Object.assign((b) => a + b, { label: 'adder' }); }
  async callBack(callback, ...args) { return await callback(...args); }
  async use(counter) { return [await counter.add(2), await counter.count]; }
  keep(stub, duplicate) { this.kept = duplicate ? stub.dup() : stub; }
  async useKept() { return await this.kept('later'); }
  relay() { return fresh(this.env.CALLEE).counter(); }
  async drain(stream) { return (await new Response(stream).arrayBuffer()).byteLength; }
  async respond(request) { return new Response(`${request.method} ${request.url} ${request.headers.get('x-a')} ${await request.text()}`, { status: 202, statusText: 'Fine', headers: { 'x-b': '2' } }); }
  produce(chunks, size, fails) { return produce(chunks, size, fails, this.log); }

  async fill(stream) {
    const writer = stream.getWriter();
    for (const text of ['one', 'two']) await writer.write(new TextEncoder().encode(text));
    await writer.close();
  }

  async fetch(request) {
    const { pathname } = new URL(request.url);
    if (pathname === '/throw') throw new RangeError('too far: é');
    if (pathname === '/500') return new Response('chosen', { status: 500 });
    if (pathname === '/moved') return Response.redirect('https://b.example/', 307);
    if (pathname === '/refuse') return new Response('sign in', { status: 401, headers: { 'www-authenticate': 'Bearer' } });
    if (pathname !== '/socket') return Response.json([request.url, [...Object.keys(addresses), 'user-agent'].map((name) => request.headers.get(name)), request.cf?.tenant, await request.text()]);
    const [webSocket, server] = Object.values(new WebSocketPair());
    server.accept();
    server.addEventListener('message', ({ data }) => (data === 'bye' ? server.close(4001, 'done') : server.send(`${request.url} ${data}`)));
    return new Response(null, { status: 101, webSocket, headers: { 'set-cookie': 'a=1' } });
  }
};

const addresses = { host: 'shop.example', 'x-forwarded-host': 'www.example', 'x-forwarded-for': '192.0.2.1', 'x-real-ip': '192.0.2.2', 'x-forwarded-proto': 'https' };

export class Callee extends withMethods(DurableObject) {}

export class Service extends withMethods(WorkerEntrypoint) {
  lasting() { return new (withMethods(RpcTarget))(); }
  props() { return this.ctx.props; }
}

function produce(chunks, size, fails, log) {
  return new ReadableStream({
    async pull(controller) {
      await sleep(1);
      if (chunks-- > 0) controller.enqueue(new Uint8Array(size).fill(65));
      else if (fails) controller.error(new Error('broken'));
      else controller.close();
    },
    cancel: () => void log?.push('canceled'),
  });
}

const logOf = (stub, length) => until(async () => (await stub.recorded()).length >= length && stub.recorded());

/** A service has a new instance for each call, so the probes that need state get their stub from lasting. */
const table = (callee, lasting = () => callee().lasting()) => ({
  async values() {
    const values = [
      undefined, null, -0, NaN, 2n ** 70n, 'a\0é😀\ud800', new Date(5), /a/gi, new Map([[{ a: 1 }, new Set([2])]]), Uint8Array.of(1, 2, 3).subarray(1),
      Float64Array.of(0.5), Uint8Array.of(9).buffer, [[], [undefined]], { a: undefined, ['__proto__']: 1 }, new TypeError('value'),
    ];
    return [show(await callee().echo(...values)), await Promise.all(values.map(async (value) => show(await callee().same(value))))];
  },
  async 'cycles and copies'() {
    const shared = { n: 1 };
    shared.self = shared;
    const call = callee().echo(shared, shared);
    shared.n = 2;
    const [a, b] = await call;
    return [a === b, a.self === a, a.n];
  },
  'large values': async () => [(await callee().same('x'.repeat(2 << 20))).length, (await callee().same(new Uint8Array(1 << 20))).length],
  'values that cannot be sent': () => Promise.all([
    errorName(() => callee().echo(new Point())), errorName(() => callee().instance()), errorName(() => callee().echo(Symbol('s'))),
    errorName(() => callee().echo(Promise.resolve())), errorName(() => callee().echo(callee().echo())),
  ]),
  async 'calls keep their order'() {
    const stub = await lasting();
    await Promise.all(Array.from({ length: 50 }, (_, i) => stub.record(i)));
    return stub.recorded();
  },
  exceptions: () => Promise.all(Object.keys(failures).map((kind) => outcome(() => callee().fail(kind), (e) => [e.constructor.name, e.name, e.message, e.remote, e.retryable, e.limit]))),
  properties: async () => [await callee().answer, await callee().answer.nested.value, await (await callee().same)(3), await outcome(() => callee().answer())],
  visibility: () => Promise.all([
    ...['missing', 'log', 'ctx', 'env'].map((name) => outcome(() => callee()[name])), ...['missing', 'arrow', 'alarm', 'webSocketMessage'].map((name) => outcome(() => callee()[name]())),
    outcome(() => callee().answer.nested.missing()), outcome(() => callee().counter().own), outcome(() => callee().echo.call(null)),
  ]),
  async targets() {
    const counter = await callee().counter();
    return [counter instanceof RpcStub, await counter.add(), await counter.add(4), await counter.count, await (await counter.child()).add(7), await callee().use(new Counter())];
  },
  async functions() {
    const add = await callee().adder(1);
    const failing = () => Promise.reject(new RangeError('mine'));
    return [typeof add, await add(2), await add.label, await callee().callBack((a, b) => a * b, 6, 7), await outcome(() => callee().callBack(failing))];
  },
  async pipelining() {
    const stub = callee();
    const counter = stub.counter();
    const early = [counter.add(1), counter.add(2)];
    const late = (await counter).add(3);
    return [
      await Promise.all([...early, late]), await counter.count, await stub.counter().child().add(5), await stub.adder(1)(2), await stub.several().double(4), await stub.several().label,
      await outcome(() => stub.fail('range').add()), await outcome(() => stub.same({ a: 1 }).b()), await outcome(() => stub.same({ a: 1 }).a()), await stub.same({ a: { b: 2 } }).a.b,
    ];
  },
  async 'stubs as values'() {
    const counter = await callee().counter();
    return [await callee().use(counter), await counter.add(), await (await callee().same(counter)).add(), await callee().relay().add(9), await (await callee().relay()).add(8)];
  },
  async disposal() {
    const stub = await lasting();
    const counter = await stub.counter();
    const copy = counter.dup();
    counter[Symbol.dispose]();
    const results = [await outcome(() => counter.add()), await copy.add(3), await stub.recorded()];
    copy[Symbol.dispose]();
    await logOf(stub, 1);
    {
      using several = await stub.several();
      await several.counter.add(0);
    }
    await logOf(stub, 3);
    (await stub.disposable())[Symbol.dispose]();
    return [results, await logOf(stub, 4)];
  },
  async 'arguments are disposed after the call'() {
    const [stub, log] = [await lasting(), []];
    await stub.use(new Counter(log));
    await until(() => log.length);
    await stub.keep((text) => text, false);
    const disposed = await outcome(() => stub.useKept());
    await stub.keep((text) => `called ${text}`, true);
    return [log, disposed, await stub.useKept()];
  },
  async 'local stubs'() {
    const log = [];
    const stub = new RpcStub(new Counter(log));
    const results = [await stub.add(2), await outcome(() => stub.own), await callee().use(stub)];
    stub[Symbol.dispose]();
    await until(() => log.length);
    return [results, log];
  },
  async 'requests, responses and headers'() {
    const response = await callee().respond(new Request('https://a.example/p', { method: 'POST', headers: { 'x-a': '1' }, body: 'text' }));
    const headers = await callee().same(new Headers([['set-cookie', 'a'], ['set-cookie', 'b']]));
    const streamed = await callee().same(new Response(produce(3, 2)));
    return [response.status, response.statusText, [...response.headers], await response.text(), headers.getSetCookie(), await streamed.text(), (await callee().same(new Response(null))).body];
  },
  async 'readable streams'() {
    const stub = callee();
    const read = async (...args) => (await new Response(await stub.produce(...args)).arrayBuffer()).byteLength;
    return [await stub.drain(produce(5, 100_000)), await read(40, 10), await read(0, 0), 'error' in (await outcome(() => read(1, 1, true)))];
  },
  async 'writable streams'() {
    const { readable, writable } = new TransformStream();
    const [text] = await Promise.all([new Response(readable).text(), callee().fill(writable)]);
    return text;
  },
  async 'more undisposed stubs than concurrent requests'() {
    const [stub, results] = [callee(), []];
    for (let i = 0; i < 50; i++) results.push(await stub.counter().add(i));
    return results;
  },
  async 'the head of a request'() {
    const send = async (url, init) => (await callee().fetch(url, { method: 'POST', body: 'text', headers: addresses, ...init })).json();
    return [await send('https://a.example/p?q', { cf: { tenant: 7 } }), await send('https://a.example/moved')];
  },
  'the URL of a response': () => Promise.all(['p?q', 'moved'].map(async (path) => {
    const { url, redirected } = await callee().fetch(`https://a.example/${path}`);
    return [url, redirected];
  })),
  'exceptions of fetch': () => Promise.all(['throw', '500'].map((path) => outcome(async () => (await callee().fetch(`http://x/${path}`)).status, (e) => [e.name, e.message]))),
  async WebSockets() {
    const open = (path) => callee().fetch(`http://x/${path}`, { headers: { upgrade: 'websocket' } });
    const { status, headers, webSocket } = await open('socket');
    webSocket.accept();
    const ask = (text, type) => new Promise((resolve) => (webSocket.addEventListener(type, resolve), webSocket.send(text)));
    const [{ data }, { code, reason }, refused] = [await ask('hi', 'message'), await ask('bye', 'close'), await open('refuse')];
    return [status, headers.get('set-cookie'), data, code, reason, refused.status, refused.headers.get('www-authenticate'), await refused.text()];
  },
});

const object = () => fresh(env.CALLEE);
const stubs = { object: [object, object], service: [() => env.SELF], loopback: [() => exports.Service] };

function forEachStub(probesOf) {
  return Object.fromEntries(Object.entries(stubs).flatMap(([kind, args]) => Object.entries(probesOf(...args)).map(([name, probe]) => [`${kind}: ${name}`, probe])));
}

export default {
  ...forEachStub(table),
  props: async ({ ctx }) => [await ctx.exports.Service.props(), await ctx.exports.Service({ props: { at: 1 } }).props(), (await ctx.exports.default.fetch('http://x/probes')).status],
};

export const unsupported = forEachStub((callee) => ({
  connect: [() => callee().connect('a:1'), /does not support connect/],
  'a WebSocket as a value': [() => callee().echo(new WebSocketPair()[0]), /DataCloneError/],
}));
