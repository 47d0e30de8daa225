import { env } from 'cloudflare:workers';
import { fresh, outcome } from './helpers.js';

export class Plain {
  constructor(state, env) {
    Object.assign(this, { state, env, count: 0 });
  }

  method() {}

  async fetch(request) {
    const { pathname } = new URL(request.url);
    if (pathname === '/throw') throw new RangeError('no room');
    if (pathname === '/redirect') return Response.redirect('https://elsewhere.example/target', 302);
    if (pathname === '/echo') return new Response(request.body);
    const { id } = this.state;
    const same = id.equals(this.env.PLAIN.idFromString(request.headers.get('x-id') ?? id.toString()));
    const seen = { url: request.url, method: request.method, body: await request.text(), name: id.name, same, count: ++this.count };
    return Response.json(seen, { status: 201, headers: [['set-cookie', 'a=1'], ['set-cookie', 'b=2']] });
  }
}

const { PLAIN, CALLEE } = env;

export default {
  'named and unique IDs'() {
    const [named, unique] = [PLAIN.idFromName('é 😀'), PLAIN.newUniqueId()];
    const parsed = PLAIN.idFromString(named.toString());
    return [
      [named, unique].map((id) => /^[0-9a-f]{64}$/.test(`${id}`)), named.name, unique.name, parsed.name, PLAIN.idFromName('').name, PLAIN.idFromName(17).name,
      named.equals(parsed), named.equals(PLAIN.idFromName('é 😀')), named.equals(CALLEE.idFromName('é 😀')), unique.equals(PLAIN.newUniqueId()),
      PLAIN.idFromString(`${unique}`.toUpperCase()).equals(unique),
    ];
  },
  'invalid IDs': () => Promise.all([
    outcome(() => PLAIN.idFromString('abc')), outcome(() => PLAIN.idFromString('g'.repeat(64))), outcome(() => PLAIN.idFromString('0'.repeat(64))),
    outcome(() => PLAIN.idFromString(`${CALLEE.newUniqueId()}`)), outcome(() => PLAIN.get(CALLEE.idFromName('a')).fetch('http://x/'), () => 'failed'), outcome(() => PLAIN.get('a')),
  ]),
  stubs() {
    const stub = PLAIN.getByName('a', { locationHint: 'weur' });
    return [typeof stub, Object.keys(stub), stub.name, stub.id.name, fresh(PLAIN).name, typeof stub.anything, typeof stub.then];
  },
  async fetch() {
    const stub = PLAIN.getByName('fetch');
    const response = await stub.fetch('https://any.example:8443/a%20b?c', { method: 'PUT', body: 'text', headers: { 'x-id': `${stub.id}` } });
    const second = await PLAIN.get(PLAIN.idFromString(`${stub.id}`)).fetch(new Request('http://x/'));
    return [response.status, response.headers.getSetCookie(), await response.json(), await second.json()];
  },
  'exceptions of fetch': () => outcome(() => fresh(PLAIN).fetch('http://x/throw'), (error) => [`${error}`, error.remote, error.retryable, error.overloaded]),
  async redirects() {
    const [manual, followed] = await Promise.all(['manual', 'follow'].map((redirect) => fresh(PLAIN).fetch('http://x/redirect', { redirect })));
    const repeated = await fresh(PLAIN).fetch('http://x/redirect', { method: 'PUT', body: 'again' });
    return [await repeated.json(), manual.status, manual.headers.get('location'), followed.status, await followed.text()];
  },
  async 'large bodies'() {
    const body = new Uint8Array(3 << 20).fill(7);
    return (await (await fresh(PLAIN).fetch('http://x/echo', { method: 'POST', body })).arrayBuffer()).byteLength;
  },
  'ctx.exports': async ({ ctx }) => [ctx.exports.Plain.idFromName('a').equals(PLAIN.idFromName('a')), await ctx.exports.Callee.getByName('a').same(1)],
  'a plain class has no RPC': () => outcome(() => fresh(PLAIN).method()),
  'a class without fetch': () => outcome(() => fresh(env.CLOCK).fetch('http://x/'), (error) => /fetch\(\)/.test(error.message)),
};

export const unsupported = {
  'a jurisdiction without nodes': [() => PLAIN.jurisdiction('fedramp').getByName('a').fetch('http://x/'), /needs a running node/],
  'a unique ID in such a jurisdiction': [() => CALLEE.get(CALLEE.newUniqueId({ jurisdiction: 'fedramp' })).echo(), /needs a running node/],
  'an unknown jurisdiction': [() => PLAIN.jurisdiction('mars'), /unknown jurisdiction/],
};
