// The routes of each store move 600,000 bytes; see buffers_test.go.
import { DurableObject, env } from 'cloudflare:workers';

const text = '0'.repeat(600_000);
const select = 'SELECT hex(zeroblob(300000)) AS v';

export class Report extends DurableObject {
  /** @returns {boolean} */
  query() {
    return this.ctx.storage.sql.exec(select).one().v === text;
  }

  /** @returns {Promise<boolean>} */
  async list() {
    await this.ctx.storage.put('k', text);
    return (await this.ctx.storage.list()).get('k') === text;
  }
}

/** @type {(stmt: object) => Promise<string>} */
async function libsql(stmt) {
  const response = await fetch('http://db.sql.internal/v1/execute', { method: 'POST', body: JSON.stringify({ stmt }) });
  return (await response.json()).result.rows[0][0].value;
}

/** @type {Record<string, () => Promise<unknown>>} A result of false is a failure. */
const routes = {
  '/state/put': () => env.VALUES.put('k', text),
  '/state/get': async () => (await env.VALUES.get('k')) === text,
  '/sql/bind': () => env.DB.prepare('SELECT length(?)').bind(text).run(),
  '/sql/select': async () => (await env.DB.prepare(select).first('v')) === text,
  '/sql/libsql-bind': () => libsql({ sql: 'SELECT length(?)', args: [{ type: 'text', value: text }] }),
  '/sql/libsql-select': async () => (await libsql({ sql: select })) === text,
  '/blob/put': () => env.FILES.put('k', text),
  '/blob/get': async () => (await (await env.FILES.get('k')).text()) === text,
  '/objects/query': () => env.REPORTS.getByName('a').query(),
  '/objects/list': () => env.REPORTS.getByName('a').list(),
  '/queue/send': async () => (await fetch('http://jobs.queue.internal/?delay=1h', { method: 'POST', body: text })).ok,
  '/cache/put': () => caches.default.put('https://example.com/', new Response(text, { headers: { 'cache-control': 'max-age=60' } })),
  '/huge': () => env.DB.prepare('WITH n(i) AS (SELECT 1 UNION SELECT i + 1 FROM n WHERE i < 30) SELECT hex(zeroblob(500000)) FROM n').all(),
  '/small': () => Promise.all([env.VALUES.get('none'), env.DB.prepare('SELECT 1').run()]),
};

export default {
  /** @type {(request: Request) => Promise<Response>} */
  async fetch(request) {
    const { pathname, search } = new URL(request.url);
    const result = routes[pathname]?.();
    if (search === '?uncaught') await result;
    return new Response(await result?.then((value) => (value === false ? 'wrong' : 'ok'), String));
  },
};
