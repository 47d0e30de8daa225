import { Hono } from 'web';
import { env } from 'web/adapter';
import { getConnInfo } from 'web/deno';
import { todos } from '@/todos.ts';

const app = new Hono()
  .get('/', async (c) => c.json((await todos().select().eq('done', false)).data))
  .post('/', async (c) => c.json((await todos().insert(await c.req.json()).select()).data))
  .get('/info', (c) => c.json([getConnInfo(c).remote.address, env(c).MOCK, Deno.env.has('MISSING')]))
  .get('/fail', () => Promise.reject('not an Error'));

if (import.meta.main) Deno.serve({ onError: (e) => Response.json(e, { status: 418 }) }, app.fetch);
