import { bytes, outcomes, sleep, streamOf } from './helpers.js';

async function echo(url, init) {
  const { method, url: target, headers, size, md5 } = await (await fetch(url, { duplex: 'half', ...init })).json();
  return [method, target, size, md5, ...['content-length', 'content-type', 'authorization', 'cache-control', 'x'].map((name) => headers[name])];
}

const getText = async (url, init) => (await fetch(url, init)).text();
const times = (count, call) => Promise.all(Array.from({ length: count }, call));

export default {
  'cf cache hints': ({ env }) => getText(`${env.MOCK}/big?n=3`, { cf: { cacheTtl: 5, polish: 'off', minify: { css: false } } }),
  bodies: ({ env }) => Promise.all([undefined, 'é', 'é'.repeat(200000), bytes('abcd').subarray(1, 3), new Blob(['a']), new URLSearchParams('a=b c'), streamOf('a', '', 'b')].map((body) => echo(env.MOCK, { method: 'POST', body }))),
  'headers and paths': ({ env }) => echo(`${env.MOCK}/a%2Fb|c[1]?q=100%#fragment`, { headers: { x: 'é' }, cache: 'no-store' }),
  'a response as body': async ({ env }) => (await echo(env.MOCK, { method: 'PUT', body: (await fetch(`${env.MOCK}/big?n=900000`)).body })).slice(0, 4),
  'a failing upload': ({ env }) => fetch(env.MOCK, { method: 'POST', duplex: 'half', body: new ReadableStream({ pull: (c) => c.error(new Error('gone')) }) }).then(() => 'sent', () => 'failed'),
  'redirect statuses': ({ env }) => Promise.all([301, 302, 303, 307, 308].flatMap((status) => ['POST', 'PUT'].map((method) => echo(`${env.MOCK}/redirect?status=${status}`, { method, body: 'b', headers: { authorization: 'a' } })))),
  'redirect modes': ({ env }) => outcomes(...['follow', 'manual', 'error'].map((redirect) => async () => {
    const response = (await fetch(`${env.MOCK}/redirect`, { redirect })).clone();
    return [response.status, response.statusText, response.redirected, response.url.slice(env.MOCK.length)];
  })),
  'redirect failures': ({ env }) => outcomes(() => fetch(`${env.MOCK}/loop`), () => fetch(`${env.MOCK}/redirect?to=data:,a`), () => echo(`${env.MOCK}/redirect?status=307`, { method: 'POST', body: streamOf('a') })),
  'content codings': ({ env }) => outcomes(...[
    'GZIP&hex=1f8b0800000000000003cbc80400ac2a93d802000000', 'deflate&hex=789ccbc80400013b00d2', 'deflate&hex=cbc80400', 'br&hex=8b0080686903',
    'zstd&hex=28b52ffd20021100006869', 'unknown&hex=6869', 'gzip&hex=', 'gzip&hex=00112233445566778899aabb',
  ].map((query) => () => getText(`${env.MOCK}/encoded?as=${query}`))),
  'responses without a body': async ({ env }) => [(await fetch(`${env.MOCK}/hex?status=204`)).body, (await fetch(`${env.MOCK}/gzip`, { method: 'HEAD' })).body, await getText(`${env.MOCK}/big?n=0`)],
  'network errors': ({ env }) => outcomes(...['drop', 'cut', 'cut?length=1'].map((path) => () => getText(`${env.MOCK}/${path}`))),
  aborts: ({ env }) => outcomes(
    () => getText(env.MOCK, { signal: AbortSignal.abort('early') }),
    () => getText(`${env.MOCK}/slow?ms=20000`, { method: 'POST', body: 'a', signal: AbortSignal.timeout(20) }),
    async () => {
      const controller = new AbortController();
      const response = await fetch(new Request(`${env.MOCK}/stall?ms=20000`, { signal: controller.signal }));
      void sleep(20).then(() => controller.abort());
      return response.text();
    },
  ),
  async 'aborts of queued requests'({ env }) {
    const signal = AbortSignal.timeout(100);
    return [await times(20, () => fetch(`${env.MOCK}/slow?ms=20000`, { signal }).catch((error) => error.name)), await getText(`${env.MOCK}/big?n=1`)];
  },
  '60 responses before any is read': async ({ env }) => Promise.all((await times(60, (_, i) => fetch(`${env.MOCK}/big?n=${i * 2000}`))).map(async (r) => (await r.text()).length)),
  async 'unread and canceled responses'({ env }) {
    let sum = 0;
    for (let i = 0; i < 40; i++) sum += (await fetch(`${env.MOCK}/big?n=10`)).status;
    for (let i = 0; i < 20; i++) await (await fetch(`${env.MOCK}/stall?ms=60000`)).body.cancel();
    return sum;
  },
  integrity: ({ env }) => outcomes(...[1, 2].map((n) => () => getText(`${env.MOCK}/big?n=${n}`, { integrity: 'sha256-LXEWQrcmsEQBYnyp+6wy9chTD7GQPMTbAiWHF5IaSIE=' }))),
  'local URLs': () => outcomes(...['data:,a%20é', 'data:a/b;base64,aGk=', 'data:', URL.createObjectURL(new Blob(['b']))].map((url) => () => getText(url))),
};

export const unsupported = {
  'cf.image': [({ env }) => fetch(env.MOCK, { cf: { image: { width: 10 } } }), /cf.image of fetch is not supported/],
  'cf.resolveOverride': [({ env }) => fetch(new Request(env.MOCK, { cf: { resolveOverride: 'localhost' } })), /cf.resolveOverride/],
  'only-if-cached': [({ env }) => fetch(env.MOCK, { cache: 'only-if-cached' }), /not supported/],
  '17 large unread responses': [({ env }) => times(17, () => fetch(`${env.MOCK}/big?n=4200000`)), /read or cancel their bodies/],
};
