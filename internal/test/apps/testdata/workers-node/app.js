import { httpServerHandler } from 'cloudflare:node';
import { createServer } from 'node:http';
import { Hono } from 'hono';
import { env } from 'hono/adapter';

createServer((req, res) => req.pipe(res.writeHead(201, { 'content-type': 'text/plain', location: req.url }))).listen(8080);

export default new Hono()
  .get('/private', (c) => (c.req.header('x-key') === env(c).API_KEY ? c.text('welcome') : c.text('denied', 401)))
  .post('/echo', (c) => httpServerHandler({ port: 8080 }).fetch(c.req.raw, c.env, c.executionCtx));
