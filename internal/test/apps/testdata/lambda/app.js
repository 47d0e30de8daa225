import { Hono } from 'hono';
import { getCookie, setCookie } from 'hono/cookie';

export default new Hono()
  .basePath('/:version')
  .get('/items/:name', (c) => c.json([c.req.param(), c.req.queries('q'), getCookie(c)]))
  .post('/form', async (c) => c.json(await c.req.parseBody(), 201))
  .get('/image', (c) => c.body(Uint8Array.of(0, 255, 128), 200, { 'content-type': 'image/png' }))
  .get('/login', (c) => {
    setCookie(c, 'a', c.req.param('version'));
    setCookie(c, 'b', 'é');
    return c.text('welcome');
  });
