import { Hono } from 'web';
import { env } from 'web/adapter';
import { getConnInfo, serveStatic } from 'web/deno';
import { todos } from '@/todos.ts';

const app = new Hono()
  .get('/', async (c) => c.json((await todos().select().eq('done', false)).data))
  .post('/', async (c) => c.json((await todos().insert(await c.req.json()).select()).data))
  .get('/info', (c) => c.json([getConnInfo(c).remote.address, env(c).MOCK, Deno.env.has('MISSING')]))
  .get('/static/*', serveStatic({ root: './' }))
  .get('/files', async (c) => c.json([
    await Deno.readTextFile(new URL('./static/a.txt', import.meta.url)),
    await Array.fromAsync(Deno.readDir('static')),
    await Deno.stat('missing').catch((e) => e instanceof Deno.errors.NotFound),
  ]))
  .get('/fail', () => Promise.reject('not an Error'));

if (import.meta.main) Deno.serve({ onError: (e) => Response.json(e, { status: 418 }) }, app.fetch);
