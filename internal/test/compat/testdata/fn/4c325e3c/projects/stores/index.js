import { DurableObject } from 'cloudflare:workers';

export class Room extends DurableObject {
  /** @param {string} text */
  async keep(text) {
    await this.ctx.storage.put('text', text);
    return [this.ctx.id.name, ...(await this.ctx.storage.list())];
  }
}

/**
 * In release 0.5, BEGIN covers the request's later statements, including those of a session.
 * @param {D1Database} db
 * @param {string} end
 */
async function transact(db, end) {
  await db.exec('CREATE TABLE IF NOT EXISTS notes (text)');
  await db.exec('DELETE FROM notes');
  await db.exec('BEGIN');
  await db.prepare("INSERT INTO notes VALUES ('binding')").run();
  await db.withSession().prepare("INSERT INTO notes VALUES ('session')").run();
  await db.exec(end);
  return db.prepare('SELECT text FROM notes').raw();
}

export default {
  /** @param {Request} request @param {{ DB: D1Database, FILES: R2Bucket, ROOMS: DurableObjectNamespace<Room> }} env */
  async fetch(request, env) {
    const body = await request.text();
    switch (new URL(request.url).pathname) {
      case '/state':
        return Response.json(await transact(env.DB, body ? 'COMMIT' : 'ROLLBACK'));
      case '/call':
        return Response.json(await env.ROOMS.getByName('lobby').keep('tea'));
      case '/echo': {
        await env.FILES.put('echo', body, { httpMetadata: request.headers });
        const blob = await env.FILES.get('echo', { range: { offset: 2, length: 3 } });
        return Response.json([blob.size, blob.httpMetadata, await blob.text()]);
      }
      case '/error':
        return Response.json(await env.DB.prepare('SELECT * FROM missing').all());
    }
    return new Response('stores');
  },
};
