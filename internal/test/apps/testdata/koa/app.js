import { Readable } from 'node:stream';
import { bodyParser } from '@koa/bodyparser';
import Router from '@koa/router';
import Koa from 'koa';

const router = new Router()
  .get('/users/:id', (ctx) => {
    ctx.cookies.set('seen', '1', { signed: true });
    ctx.body = { id: ctx.params.id, href: ctx.href };
  })
  .post('/users', (ctx) => {
    ctx.assert(ctx.request.body.name, 422, 'name is required');
    ctx.body = { ...ctx.request.body, seen: ctx.cookies.get('seen', { signed: true }) };
  })
  .get('/stream', (ctx) => {
    ctx.body = Readable.from(['one', 'two']);
  });

new Koa({ keys: ['secret'] }).use(bodyParser()).use(router.routes()).use(router.allowedMethods()).listen(process.env.PORT, process.env.HOST);
