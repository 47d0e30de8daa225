import { betterAuth } from 'better-auth';
import { drizzleAdapter } from 'better-auth/adapters/drizzle';
import { desc, eq } from 'drizzle-orm';
import { type AnyD1Database, drizzle } from 'drizzle-orm/d1';
import { Hono } from 'hono';
import { z } from 'zod';
import * as schema from './schema';
import { version } from './version';

type Database = ReturnType<typeof drizzle<typeof schema>>;

const authFor = (db: Database, url: string) =>
  betterAuth({
    baseURL: new URL(url).origin,
    secret: 'only-for-this-benchmark-4f9c1e7b2a6d8035',
    database: drizzleAdapter(db, { provider: 'sqlite' }),
    emailAndPassword: { enabled: true },
    rateLimit: { enabled: false },
    telemetry: { enabled: false },
  });

const newTask = z.object({ title: z.string().min(1).max(200), priority: z.int().min(1).max(5).default(3) });

const app = new Hono<{ Bindings: { DB: AnyD1Database }; Variables: { db: Database; userId: string } }>();

app.get('/version', (c) => c.text(String(version)));

app.use('/api/*', (c, next) => {
  c.set('db', drizzle(c.env.DB, { schema }));
  return next();
});

app.all('/api/auth/*', (c) => authFor(c.var.db, c.req.url).handler(c.req.raw));

app.use('/api/tasks', async (c, next) => {
  const session = await authFor(c.var.db, c.req.url).api.getSession({ headers: c.req.raw.headers });
  if (!session) return c.text('sign in first', 401);
  c.set('userId', session.user.id);
  await next();
});

app.get('/api/tasks', async (c) => {
  const { task } = schema;
  return c.json(await c.var.db.select().from(task).where(eq(task.userId, c.var.userId)).orderBy(desc(task.priority)));
});

app.post('/api/tasks', async (c) => {
  const input = newTask.safeParse(await c.req.json());
  if (!input.success) return c.json(z.flattenError(input.error), 400);
  return c.json(await c.var.db.insert(schema.task).values({ ...input.data, userId: c.var.userId }).returning(), 201);
});

export default app;
