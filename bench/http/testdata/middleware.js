import { Hono } from 'hono';
import { cors } from 'hono/cors';
import { getCookie } from 'hono/cookie';
import { secureHeaders } from 'hono/secure-headers';
export default new Hono()
  .use('/users/*', cors(), secureHeaders(), async (c, next) => { c.set('theme', getCookie(c, 'theme')); await next(); })
  .get('/users/:id', async (c) => c.json({ id: c.req.param('id'), theme: c.get('theme') }));
