import { WorkerEntrypoint, env, waitUntil } from 'cloudflare:workers';

export class Admin extends WorkerEntrypoint {
  get role() {
    return this.ctx.props.role;
  }
  echo(...values) {
    return values;
  }
  fail() {
    throw new RangeError('too many');
  }
  fetch(request) {
    return new Response(`admin ${request.url}`);
  }
}

const contents = (value) => (value instanceof ArrayBuffer ? new Uint8Array(value) : value instanceof Map ? [...value] : value);
const show = (value) => `${Object.prototype.toString.call(value)} ${JSON.stringify(contents(value), (_, v) => (typeof v === 'bigint' ? `${v}n` : v))}`;

const routes = {
  '/vars': () => [env.TITLE, env.LIMITS.daily],
  '/echo': async (request) => [request.url, request.method, request.headers.get('x-perigee-service'), await request.text()],
  '/client': (request) => [typeof request.cf.colo, request.headers.get('CF-Connecting-IP')],
  '/service': async (request) => [await (await env.SELF.fetch('https://other.example/echo?a=1', request)).json(), await (await env.ADMIN.fetch('http://admin/x')).text()],
  '/service-redirect': async () => (await env.SELF.fetch('https://other.example/moved')).json(),
  async '/rpc'() {
    const cycle = {};
    cycle.self = cycle;
    const [copy, ...values] = await env.ADMIN.echo(cycle, new Date(5), new Map([[1, [2n]]]), Uint16Array.of(300), undefined, { a: ['Date', NaN] });
    return [copy.self === copy, values.map(show), await env.ADMIN.role, await env.ADMIN.fail().catch(String), await env.ADMIN.env().catch(String)];
  },
  async '/limit'() {
    const results = await Promise.all([...'aaaaaab'].map((key) => env.TRIES.limit({ key }))); // enough for two of workerd's windows
    return [results.some(({ success }) => !success), results.at(-1), await env.TRIES.limit({ key: 1 }).catch(() => 'rejected')];
  },
  async '/send'() {
    await env.JOBS.send({ id: 1 });
    await env.JOBS.send('é', { contentType: 'text', delaySeconds: 1 });
    waitUntil(env.JOBS.sendBatch([{ body: new Date(5), contentType: 'v8' }, { body: Uint8Array.of(0, 255), contentType: 'bytes' }, { body: 'retry once' }, { body: 'retry always' }]));
    return 'sent';
  },
  async '/log'() {
    const { keys } = await env.LOG.list();
    return { count: keys.length, keys };
  },
};

export default class extends WorkerEntrypoint {
  async fetch(request) {
    const route = routes[new URL(request.url).pathname];
    return route ? Response.json(await route(request)) : Response.redirect(new URL('/echo', request.url));
  }

  async queue({ queue, messages }) {
    for (const m of messages) {
      await this.env.LOG.put(`${queue} ${show(m.body)} ${queue === 'jobs' && m.attempts} ${m.timestamp > 0}`, '');
      if (m.body === 'retry once' && m.attempts === 1) m.retry({ delaySeconds: 1 });
      if (m.body !== 'retry always' || queue === 'failed') m.ack();
      else m.retry();
    }
  }
}
