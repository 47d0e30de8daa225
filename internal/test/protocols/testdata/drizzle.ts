import assert from 'node:assert/strict';
import { drizzle } from 'drizzle-orm/libsql';
import { posts, users } from './schema.ts';

const db = drizzle({ connection: { url: process.env.TURSO_DATABASE_URL!, authToken: process.env.TURSO_AUTH_TOKEN } });
await db.transaction(async (tx) => {
  const [user] = await tx.insert(users).values({ name: 'kept' }).returning();
  await tx.insert(posts).values({ author: user.id });
  await assert.rejects(tx.transaction(async (nested) => {
    await nested.insert(users).values({ name: 'undone' });
    await nested.insert(posts).values({ author: 99 });
  }));
});
assert.deepEqual(await db.batch([db.select().from(users), db.select().from(posts)]), [[{ id: 1, name: 'kept' }], [{ id: 1, author: 1 }]]);
