import { gzipSync } from 'node:zlib';

interface Call {
  request: Request;
  query: string;
  notes: { get(key: string): Promise<string | null>; put(key: string, value: string): Promise<void> };
  ctx: { waitUntil(work: Promise<unknown>): void };
}

const gzip = { headers: { 'content-encoding': 'gzip' } };
const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));
const ticks: Record<string, number> = {};

async function tickForever(name: string): Promise<void> {
  for (;;) {
    ticks[name] = (ticks[name] ?? 0) + 1;
    await sleep(10);
  }
}

const routes: Record<string, (call: Call) => unknown> = {
  compressed: ({ ctx }) => (ctx.waitUntil(sleep(1)), new Response(gzipSync('hello'), gzip)),
  plain: () => new Response('hello', gzip),
  proxy: ({ query }) => fetch(query),
  status: async ({ query }) => (await fetch(query)).status,
  browser: ({ query }) => fetch(query, { headers: { 'accept-encoding': 'gzip, deflate, br, zstd' } }),
  swallow: ({ query }) => fetch(query).catch(() => 'swallowed'),
  scheme: ({ request }) => request.headers.get('x-forwarded-proto'),
  colo: ({ request }) => Reflect.get(request, 'cf').colo,
  table: () => console.table(['a row']),
  forget: ({ notes }) => void notes.put('forgotten', 'written'),
  read: ({ notes, query }) => notes.get(query),

  endless: ({ ctx }) => ctx.waitUntil(tickForever('endless')),
  unanswered: ({ ctx }) => (ctx.waitUntil(tickForever('unanswered')), sleep(100_000)),
  async stopped({ query }) {
    const before = ticks[query];
    await sleep(100);
    return before > 0 && ticks[query] === before;
  },

  // The response takes longer than limits.timeout, and the work goes on after it.
  stream({ ctx, notes }) {
    const { readable, writable } = new TransformStream();
    const writer = writable.getWriter();
    ctx.waitUntil((async () => {
      for (let i = 0; i < 18; i++) await sleep(250).then(() => writer.write(new Uint8Array(1)));
      await writer.close();
      await sleep(200);
      await notes.put('streamed', 'written');
    })());
    return new Response(readable);
  },
};

export default {
  async fetch(request: Request, env: { NOTES: Call['notes'] }, ctx: Call['ctx']): Promise<Response> {
    const { pathname, search } = new URL(request.url);
    const result = await routes[pathname.slice(1)]?.({ request, query: search.slice(1), notes: env.NOTES, ctx });
    return result instanceof Response ? result : new Response(String(result));
  },
};
