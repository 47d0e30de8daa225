// Each answer depends on a default that release 0.6 has changed.
import { DurableObject } from 'cloudflare:workers';

export class Room extends DurableObject {
  begin() {
    return this.env.DB.exec('BEGIN').then(() => 'accepted', () => 'refused');
  }
}

/**
 * @param {D1Database} db
 * @param {string} end
 */
async function transact(db, end) {
  await db.exec('CREATE TABLE IF NOT EXISTS notes (text)');
  await db.exec('DELETE FROM notes');
  const session = db.withSession();
  await session.prepare('BEGIN').run();
  await session.prepare("INSERT INTO notes VALUES ('session')").run();
  const outside = await db.prepare('SELECT text FROM notes').raw();
  await session.prepare(end).run();
  return [outside, await db.prepare('SELECT text FROM notes').raw()];
}

export default {
  /** @param {Request} request @param {{ DB: D1Database, NOTES: KVNamespace, ROOMS: DurableObjectNamespace<Room> }} env */
  async fetch(request, env) {
    switch (new URL(request.url).pathname) {
      case '/state':
        return Response.json(await transact(env.DB, request.method === 'POST' ? 'COMMIT' : 'ROLLBACK'));
      case '/call':
        return Response.json(await env.ROOMS.getByName('lobby').begin());
      case '/echo':
        await env.NOTES.put('echo', '\uFEFF' + (await request.text()));
        return new Response(encodeURI(await env.NOTES.get('echo')));
    }
    return Response.json({ hasBody: request.body !== null });
  },
};
