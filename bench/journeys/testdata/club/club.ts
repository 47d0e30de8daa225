// A club's site: sessions in a bucket, SQL, photos, a mail queue, a schedule, chat rooms, a second function and a payment API.
import { DurableObject } from 'cloudflare:workers';

interface Env {
  API: string;
  DB: D1Database;
  MAIL: Queue<string>;
  PHOTOS: R2Bucket;
  PRICES: Fetcher;
  ROOMS: DurableObjectNamespace<Room>;
  SESSIONS: KVNamespace;
}

export class Room extends DurableObject {
  constructor(ctx: DurableObjectState, env: Env) {
    super(ctx, env);
    ctx.storage.sql.exec('CREATE TABLE IF NOT EXISTS said (id TEXT)');
  }
  say(id: string) {
    this.ctx.storage.sql.exec('INSERT INTO said VALUES (?)', id);
    for (const socket of this.ctx.getWebSockets()) if (socket.readyState === WebSocket.OPEN) socket.send(id);
  }
  fetch() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }
  webSocketMessage(_: WebSocket, id: string) { this.say(id); }
}

const page = (...parts: unknown[]) => new Response(`<pre>${JSON.stringify(parts)}</pre>`, { headers: { 'content-type': 'text/html' } });
const toHome = (headers?: Record<string, string>) => new Response(null, { status: 303, headers: { location: '/home', ...headers } });

// 60 kB of markup, which compresses to about a fifth, as real pages do.
const archive = Array.from({ length: 800 }, (_, i) => {
  const id = (Math.sin(i + 1) ** 2).toString(36).slice(2, 12);
  return `<li class=meeting><a href=/minutes/${id}>Minutes of meeting ${i}</a></li>`;
}).join('');

async function handle(request: Request, env: Env): Promise<Response> {
  const [, section, name] = new URL(request.url).pathname.split('/');
  const route = `${request.method} /${section}`;
  const sql = async (text: string, ...values: string[]) => (await env.DB.prepare(text).bind(...values).all<Record<string, string>>()).results;

  if (route === 'GET /events') return page(await sql('SELECT * FROM events'));
  if (route === 'GET /archive') return page(archive, await sql('SELECT * FROM events'));
  if (route === 'POST /login') {
    const [member] = await sql('SELECT name FROM members WHERE name = ?', await request.text());
    const id = crypto.randomUUID();
    await env.SESSIONS.put(id, member.name, { expirationTtl: 86400 });
    return toHome({ 'set-cookie': `session=${id}; HttpOnly` });
  }

  const session = /session=([\w-]+)/.exec(request.headers.get('cookie') ?? '')?.[1];
  const member = session && (await env.SESSIONS.get(session));
  if (!member) return new Response('Please log in', { status: 401 });
  switch (route) {
    case 'GET /home':
      return page(await sql('SELECT * FROM members WHERE name = ?', member), await sql('SELECT * FROM notes ORDER BY rowid DESC LIMIT 10'), await sql('SELECT * FROM events'));
    case 'POST /notes': {
      const id = await request.text();
      await sql('INSERT INTO notes VALUES (?, ?)', id, member);
      await env.MAIL.send(id);
      return toHome();
    }
    case 'POST /photos':
      await env.PHOTOS.put(name, request.body);
      await sql('INSERT INTO photos VALUES (?, ?)', name, member);
      return new Response('stored');
    case 'GET /photos': {
      const photo = await env.PHOTOS.get(name);
      return new Response(photo?.body, { status: photo ? 200 : 404, headers: { 'content-type': 'image/jpeg' } });
    }
    case 'POST /pay': {
      const id = await request.text();
      const price = await env.PRICES.fetch('https://prices/annual');
      if (!price.ok) throw new Error(`prices: ${price.status} ${await price.text()}`);
      const charge = await fetch(env.API, { method: 'POST', body: await price.text() });
      await sql('INSERT INTO payments VALUES (?, ?)', id, await charge.text());
      return new Response('paid');
    }
    case 'GET /rooms':
      return env.ROOMS.getByName(name).fetch(request);
    case 'POST /rooms':
      await env.ROOMS.getByName(name).say(await request.text());
      return new Response('said');
  }
  return new Response('Not found', { status: 404 });
}

export default {
  fetch: (request, env) => handle(request, env).catch((error) => new Response(`app: ${error}`, { status: 500 })),
  async queue(batch, env) {
    await env.DB.batch(batch.messages.map((message) => env.DB.prepare('INSERT OR IGNORE INTO mails VALUES (?)').bind(message.body)));
  },
  async scheduled(event, env) {
    await env.DB.prepare('INSERT INTO ticks VALUES (?)').bind(event.scheduledTime).run();
  },
} satisfies ExportedHandler<Env, string>;
