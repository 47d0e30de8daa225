import { httpServerHandler } from 'cloudflare:node';
import { createServer } from 'node:http';
import { Hono } from 'hono';
import { env } from 'hono/adapter';

createServer((req, res) => req.pipe(res.writeHead(201, { 'content-type': 'text/plain', location: req.url }))).listen(8080);

// Perigee builds routers during startup. That must not run a handler, or prevent adding routes before the first match.
let calls = 0;
const late = new Hono().use((c, next) => (calls++, next()));

export default new Hono()
  .get('/late/:id', (c) => late.get('/late/:id', (inner) => inner.text(`${inner.req.param('id')} ${calls}`)).fetch(c.req.raw))
  .get('/private', (c) => (c.req.header('x-key') === env(c).API_KEY ? c.text('welcome') : c.text('denied', 401)))
  .post('/echo', (c) => httpServerHandler({ port: 8080 }).fetch(c.req.raw, c.env, c.executionCtx));
