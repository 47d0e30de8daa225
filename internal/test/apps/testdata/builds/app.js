import { ContextIdFactory } from '@nestjs/core/helpers/context-id-factory.js';
import { scrypt } from '@noble/hashes/scrypt.js';
import bcrypt from 'bcryptjs';
import bcrypt2 from 'bcryptjs2';
import { ObjectId } from 'bson';
import { Hono } from 'hono';
import { object, string } from 'zod';

const salt = '$2b$04$abcdefghijklmnopqrstuu';
const order = object({ item: string(), address: object({ city: string() }) });

const app = new Hono();
for (let i = 0; i < 100; i++) app.get(`/hono/${i}/:id`, (c) => c.text(c.req.param('id')));
app.get('/zod', (c) => c.json(order.parse({ item: 'tea', address: { city: 'Oslo' } })));
app.get('/bcrypt', async (c) => c.json([bcrypt.hashSync('password', salt), await bcrypt2.hash('password', salt)]));
app.get('/bcrypt-error', async (c) => c.text(await bcrypt.hash('password', salt.replace('04', '03')).catch(String)));
app.get('/scrypt', (c) => c.text(scrypt('password', 'salt', { N: 64, r: 8, p: 1 }).join()));
app.get('/bson', (c) => c.json(new ObjectId().toHexString().length));

// These are only in the bundle for their warnings.
app.get('/warnings', async (c) => c.json(await Promise.all([
  import('@fastify/rate-limit'),
  import('@fastify/session'),
  import('@noble/hashes/argon2.js'),
  import('express-rate-limit'),
  import('express-session'),
  import('hono-rate-limiter'),
])));

export default {
  /** The warm-up avoids Hono, whose routes it would compile. @param {Request} request */
  fetch: (request) => (request.url.endsWith('/nest') ? new Response(typeof ContextIdFactory.create().id) : app.fetch(request)),
};
