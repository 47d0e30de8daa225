interface Env {
  GREETING: string;
  NOTES: { get(key: string): Promise<string | null>; put(key: string, value: string): Promise<void> };
  COUNTER: { getByName(name: string): { fetch(url: string): Promise<Response> } };
  [secret: string]: unknown;
}

interface Counts {
  get(key: string): number | undefined;
  put(key: string, value: number): void;
}

interface Context {
  waitUntil(work: Promise<unknown>): void;
}

let processID: string | undefined;
const leaked: unknown[] = [];

const sleep = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

function loop(): never {
  for (;;);
}

const routes: Record<string, (env: Env, value: string, ctx: Context, request: Request) => unknown> = {
  '/'(env) {
    if (env.GREETING === 'broken') throw new Error('on purpose');
    return `${env.GREETING} ${(processID ??= crypto.randomUUID())}`;
  },
  '/secret': (env, name) => env[name],
  '/get': (env) => env.NOTES.get('note'),
  '/put': (env, value) => env.NOTES.put('note', value),
  '/put-later': (env, value, ctx) => ctx.waitUntil(sleep(1500).then(() => env.NOTES.put('note', value))),
  '/count': async (env) => (await env.COUNTER.getByName('a').fetch('http://counter/')).text(),
  '/loop': loop,
  '/loop-later': (_env, _value, ctx) => ctx.waitUntil(sleep(1500).then(loop)), // an overdue timer runs before the response is sent
  '/leak': (_env, mib) => leaked.push(new Uint8Array(Number(mib) << 20).fill(1)),
  async '/leak-slowly'() {
    for (;;) {
      leaked.push(new Uint8Array(8 << 20).fill(1));
      await sleep(100);
    }
  },
  '/wait': (_env, ms) => sleep(Number(ms)),
  async '/upload'(_env, _value, _ctx, request) {
    const file = await request.arrayBuffer();
    await sleep(3000);
    return file.byteLength;
  },
  '/fill-heap'() {
    for (;;) leaked.push(new Array(1 << 20).fill(0.5));
  },
};

export default {
  async fetch(request: Request, env: Env, ctx: Context): Promise<Response> {
    const url = new URL(request.url);
    return new Response(String(await routes[url.pathname](env, url.search.slice(1), ctx, request)));
  },
};

export class Counter {
  constructor(private readonly state: { storage: { kv: Counts } }) {}

  fetch(): Response {
    const { kv } = this.state.storage;
    kv.put('count', (kv.get('count') ?? 0) + 1);
    return new Response(String(kv.get('count')));
  }
}
