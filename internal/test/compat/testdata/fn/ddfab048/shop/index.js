import { DurableObject } from 'cloudflare:workers';

export class Room extends DurableObject {
  add(key) {
    this.ctx.storage.sql.exec('CREATE TABLE IF NOT EXISTS items (key TEXT PRIMARY KEY)');
    this.ctx.storage.sql.exec('INSERT OR IGNORE INTO items VALUES (?)', key);
    this.ctx.storage.kv.put(key, new Map([['key', key]]));
  }

  keys() {
    const rows = this.ctx.storage.sql.exec('SELECT key FROM items').toArray();
    return rows.map((row) => this.ctx.storage.kv.get(row.key)?.get('key'));
  }

  async remind(ms) {
    await this.ctx.storage.put('interval', ms);
    await this.ctx.storage.setAlarm(Date.now() + ms);
  }

  // Each alarm sets the next, so the count stops for good if one is lost.
  async alarm() {
    await this.ctx.storage.put('rings', (await this.rings()) + 1);
    await this.remind(await this.ctx.storage.get('interval'));
  }

  async rings() {
    return (await this.ctx.storage.get('rings')) ?? 0;
  }

  due() {
    return this.ctx.storage.getAlarm();
  }
}

const actions = {
  async write(env, key) {
    await env.DB.exec('BEGIN');
    await env.DB.prepare('INSERT OR IGNORE INTO items VALUES (?)').bind(key).run();
    await env.DB.exec('COMMIT');
    await env.FILES.put(key, key, { customMetadata: { key } });
    await env.ROOMS.getByName('lobby').add(key);
    return 'ok';
  },

  // read lists the keys that all three stores have.
  async read(env) {
    const rows = (await env.DB.prepare('SELECT key FROM items').raw()).flat();
    const blobs = new Set();
    for (let page = { truncated: true }; page.truncated; ) {
      page = await env.FILES.list({ include: ['customMetadata'], cursor: page.cursor });
      for (const blob of page.objects) blobs.add(blob.customMetadata?.key);
    }
    const room = new Set(await env.ROOMS.getByName('lobby').keys());
    return rows.filter((key) => blobs.has(key) && room.has(key)).join('\n');
  },

  blob: async (env, key) => (await env.FILES.get(key)).body,
  remind: (env, key, ms) => env.ROOMS.getByName(key).remind(ms),
  rings: (env, key) => env.ROOMS.getByName(key).rings(),
  due: (env, key) => env.ROOMS.getByName(key).due(),
};

export default {
  async fetch(request, env) {
    const { pathname, searchParams } = new URL(request.url);
    return new Response(await actions[pathname.slice(1)]?.(env, searchParams.get('key'), Number(searchParams.get('ms'))));
  },
};
