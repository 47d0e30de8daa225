import { drizzle } from 'drizzle-orm/d1';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { Kysely, type Generated } from 'kysely';
import { D1Dialect } from 'kysely-d1';

interface Env {
  TENANTS: Perigee.Databases;
  PERIGEE_URL: string;
}

const notes = sqliteTable('notes', { id: integer().primaryKey(), text: text().notNull() });

/** Each route gets a new database. */
const routes: Record<string, (env: Env, name: string) => Promise<unknown>> = {
  async '/drizzle'({ TENANTS }, name) {
    const db = drizzle(TENANTS.get(name));
    const add = (value: string) => db.insert(notes).values({ text: value }).returning();
    const batch = await db.batch([add('a'), add('b')]);
    const isRefused = await db.batch([add('c'), add('a')]).then(() => false, () => true);
    return [batch, isRefused, await db.select({ text: notes.text }).from(notes)];
  },

  async '/kysely'({ TENANTS }, name) {
    const db = new Kysely<{ notes: { id: Generated<number>; text: string } }>({ dialect: new D1Dialect({ database: TENANTS.get(name) }) });
    const { insertId } = await db.insertInto('notes').values({ text: 'a' }).executeTakeFirstOrThrow();
    return [Number(insertId), await db.selectFrom('notes').selectAll().execute()];
  },

  async '/catalog'({ TENANTS }, name) {
    const answers = (db: Perigee.D1Database): Promise<boolean> => db.prepare('SELECT * FROM notes').all().then(() => true, () => false);
    return {
      existed: (await TENANTS.create(name)).existed,
      conflict: await TENANTS.create(name, { jurisdiction: 'eu' }).catch((error) => error.code),
      listed: (await TENANTS.list({ after: name.slice(0, -1), limit: 1 })).databases[0].name === name,
      elsewhere: await answers(TENANTS.get(name, { jurisdiction: 'eu' })),
      deleted: await TENANTS.delete(name),
      answers: await answers(TENANTS.get(name)),
      info: await TENANTS.info(name),
    };
  },
};

export default {
  async fetch(request: Request, env: Env): Promise<Response> {
    const { pathname } = new URL(request.url);
    if (pathname === '/replay') {
      await env.TENANTS.create('acme');
      return env.TENANTS.replay(request, 'acme') ?? new Response(`${request.headers.get('perigee-database')} at ${new URL(env.PERIGEE_URL).hostname}`);
    }
    if (!routes[pathname]) return new Response(null, { status: 404 });

    const name = `t_${crypto.randomUUID()}`;
    await env.TENANTS.create(name);
    return Response.json(await routes[pathname](env, name));
  },
};
