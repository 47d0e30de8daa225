import { Readable } from 'node:stream';
import cookie from '@fastify/cookie';
import Fastify from 'fastify';

const app = Fastify({ logger: true });
await app.register(cookie);

const user = { type: 'object', required: ['name'], properties: { name: { type: 'string' }, seen: { type: 'string' } } };

app.get('/users/:id', (request, reply) => reply.setCookie('seen', '1', { path: '/' }).send({ ...request.params, ...request.query }));
app.post('/users', { schema: { body: user, response: { 200: user } } }, async (request) => ({ ...request.body, ...request.cookies, hidden: true }));
app.get('/stream', async () => Readable.from(['one', 'two']));
app.get('/inject', async () => (await app.inject('/users/8')).json());

app.listen({ port: process.env.PORT ?? 3000, host: process.env.HOST });
