import { Hono } from 'hono';
import { z } from 'zod';

const query = z.object({ n: z.coerce.number().int().max(100).default(20) });

export default new Hono().get('/items', (c) => c.json(Array.from({ length: query.parse(c.req.query()).n }, (_, id) => ({ id, name: `item ${id}` }))));
