// A club's site. POST /STORE writes the ID in its body, and GET /stored/STORE lists the IDs. The header Versions names the
// revisions and the secret that took part in a response.
import { DurableObject, WorkflowEntrypoint, type WorkflowEvent, type WorkflowStep } from 'cloudflare:workers';

interface Env {
  VERSION: string;
  SECRET: string;
  PAYMENT_API: string;
  SESSIONS: KVNamespace;
  DB: D1Database;
  PHOTOS: R2Bucket;
  MAIL: Queue<string>;
  PRICES: Fetcher;
  ROOMS: DurableObjectNamespace<Room>;
  /** It is missing on a release without Workflows. */
  SIGNUPS?: Workflow<string>;
  /** One database for each branch of the club. It is missing on a release without tenants. */
  BRANCHES?: Perigee.Databases;
}

type Row = { id: string };

export class Room extends DurableObject<Env> {
  constructor(ctx: DurableObjectState, env: Env) {
    super(ctx, env);
    ctx.storage.sql.exec('CREATE TABLE IF NOT EXISTS messages (id TEXT)');
  }

  add(id: string): string {
    this.ctx.storage.sql.exec('INSERT INTO messages VALUES (?)', id);
    return this.env.VERSION;
  }

  list(): string[] {
    return this.ctx.storage.sql.exec<Row>('SELECT id FROM messages').toArray().map((row) => row.id);
  }

  fetch(): Response {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket: WebSocket, id: string): void {
    socket.send(this.add(id));
  }
}

const insert = (env: Env, table: string, id: string) => env.DB.prepare(`INSERT INTO ${table} VALUES (?)`).bind(id);

const branch = (env: Env, name: string) => env.BRANCHES?.get(name) ?? env.DB;

// An instance lasts a few seconds, so that every event meets some that are unfinished.
export class Signup extends WorkflowEntrypoint<Env> {
  async run({ payload }: WorkflowEvent<string>, step: WorkflowStep): Promise<void> {
    const retries = { limit: 100, delay: '2 seconds', backoff: 'constant' } as const;
    const id = await step.do('accept', async () => payload);
    await step.sleep('cooling-off period', '5 seconds');
    await step.do('enrol', { retries }, async () => void (await insert(this.env, 'members', id).run()));
  }
}

async function textOf(pending: Promise<Response>): Promise<string> {
  const response = await pending;
  if (!response.ok) throw new Error(`${response.url}: ${response.status} ${await response.text()}`);
  return response.text();
}

async function stored(env: Env, store: string, room: string, cursor?: string): Promise<string[]> {
  switch (store) {
    case 'rooms':
      return env.ROOMS.getByName(room).list();
    case 'branches':
      return (await branch(env, room).prepare('SELECT id FROM orders').all<Row>()).results.map((row) => row.id);
    case 'sessions': {
      const page = await env.SESSIONS.list({ cursor });
      return page.keys.map((key) => key.name).concat(page.list_complete ? [] : await stored(env, store, room, page.cursor));
    }
    case 'photos': {
      const page = await env.PHOTOS.list({ cursor });
      return page.objects.map((photo) => photo.key).concat(page.truncated ? await stored(env, store, room, page.cursor) : []);
    }
  }
  return (await env.DB.prepare(`SELECT id FROM ${store}`).all<Row>()).results.map((row) => row.id);
}

// 60 kB of markup, which compresses to about a fifth, as real pages do.
const archive = Array.from({ length: 800 }, (_, i) => {
  const id = (Math.sin(i + 1) ** 2).toString(36).slice(2, 12);
  return `<li class=meeting><a href=/minutes/${id}>Minutes of meeting ${i}</a></li>`;
}).join('');

// One event a second.
function countdown(left: number): ReadableStream<Uint8Array> {
  return new ReadableStream({
    async pull(controller) {
      controller.enqueue(new TextEncoder().encode(`data: ${left}\n\n`));
      if (left-- === 0) return controller.close();
      await new Promise((resolve) => setTimeout(resolve, 1000));
    },
  });
}

async function handle(request: Request, env: Env): Promise<Response> {
  const [, section, name, room] = new URL(request.url).pathname.split('/');
  const id = request.method === 'POST' ? await request.text() : '';
  const versions = [env.VERSION, env.SECRET];
  switch (`${request.method} /${section}`) {
    case 'GET /stored':
      return Response.json(await stored(env, name, room));
    case 'GET /rooms':
      return env.ROOMS.getByName(name).fetch(request);
    case 'GET /live':
      return new Response(countdown(Number(name)), { headers: { 'content-type': 'text/event-stream' } });
    case 'GET /about':
      break;
    case 'GET /home':
      await env.SESSIONS.get('visitor');
      await env.DB.prepare('SELECT id FROM notes ORDER BY rowid DESC LIMIT 10').all();
      break;
    case 'GET /archive':
      await env.SESSIONS.get('visitor');
      await env.DB.prepare('SELECT count(*) FROM orders').all();
      return new Response(archive, { headers: { 'content-type': 'text/html' } });
    case 'POST /orders': {
      // A route with transactions can run only at the primary.
      const session = env.DB.withSession();
      await session.prepare('BEGIN').run();
      await session.prepare('INSERT INTO orders VALUES (?)').bind(id).run();
      await session.prepare('COMMIT').run();
      break;
    }
    case 'POST /sessions':
      await env.SESSIONS.put(id, 'member', { expirationTtl: 86400 });
      break;
    case 'POST /notes':
      await insert(env, 'notes', id).run();
      await env.MAIL.send(id);
      break;
    case 'POST /photos': {
      const photo = id.repeat(200);
      await env.PHOTOS.put(id, photo);
      if ((await (await env.PHOTOS.get(id))?.text()) !== photo) throw new Error('the stored photo differs');
      break;
    }
    case 'POST /payments':
      await textOf(env.PRICES.fetch('https://prices/annual'));
      await textOf(fetch(`${env.PAYMENT_API}/${id}`, { method: 'POST' }));
      await insert(env, 'payments', id).run();
      break;
    case 'POST /members':
      await (env.SIGNUPS ? env.SIGNUPS.create({ params: id }) : insert(env, 'members', id).run());
      break;
    case 'POST /new-branch':
      await env.BRANCHES?.create(name);
      break;
    case 'POST /branches':
      await branch(env, name).prepare('INSERT INTO orders VALUES (?)').bind(id).run();
      break;
    case 'POST /rooms':
      versions.push(await env.ROOMS.getByName(name).add(id));
      break;
    default:
      return new Response('Not found', { status: 404 });
  }
  return new Response('ok', { headers: { versions: versions.join(' ') } });
}

export default {
  fetch(request: Request, env: Env): Promise<Response> {
    if (request.url.includes('/invoices/')) throw new Error('this route has a bug');
    return handle(request, env).catch((error) => new Response(`club: ${error}${error.retryable ? ' (retryable)' : ''}`, { status: 500 }));
  },
  async queue(batch: MessageBatch<string>, env: Env): Promise<void> {
    await env.DB.batch(batch.messages.map((message) => insert(env, 'mails', message.body)));
  },
  async scheduled(event: ScheduledController, env: Env): Promise<void> {
    await insert(env, 'ticks', String(event.scheduledTime)).run();
  },
};
