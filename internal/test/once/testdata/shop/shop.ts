// A request for /KIND/ID reports its run to the API, waits for it, and then writes its ID to a database and to an object.
import { DurableObject } from 'cloudflare:workers';

interface Env {
  API: string;
  DB: D1Database;
  TILLS: DurableObjectNamespace<Till>;
}

export class Till extends DurableObject<Env> {
  async count(id: string): Promise<number> {
    return (await this.ctx.storage.get<number>(id)) ?? 0;
  }

  async add(id: string): Promise<void> {
    await this.ctx.storage.put(id, (await this.count(id)) + 1);
  }
}

async function call(env: Env, path: string): Promise<void> {
  await (await fetch(`${env.API}/${path}`, { method: 'POST' })).text();
}

async function work(env: Env, id: string): Promise<string> {
  await call(env, `wait/${id}`);
  await env.DB.prepare('INSERT INTO effects VALUES (?)').bind(id).run();
  await env.TILLS.getByName('till').add(id);
  return 'done';
}

function stream(result: () => Promise<string>): Response {
  const body = new ReadableStream<Uint8Array>({
    start: (controller) => controller.enqueue(new TextEncoder().encode('\n')),
    async pull(controller) {
      controller.enqueue(new TextEncoder().encode(await result()));
      controller.close();
    },
  });
  return new Response(body, { headers: { 'content-type': 'text/event-stream' } });
}

function socket(result: () => Promise<string>): Response {
  const [client, server] = Object.values(new WebSocketPair());
  server.accept();
  server.addEventListener('message', async () => server.send(await result().catch(String)));
  return new Response(null, { status: 101, webSocket: client });
}

export default {
  async fetch(request: Request, env: Env): Promise<Response> {
    const { pathname, searchParams } = new URL(request.url);
    const [, kind, id] = pathname.split('/');
    if (!id) return new Response(request.headers.get('perigee-region'));
    if (kind === 'effects') {
      const rows = await env.DB.prepare('SELECT count(*) AS n FROM effects WHERE id = ?').bind(id).first<number>('n');
      return Response.json({ rows, calls: await env.TILLS.getByName('till').count(id) });
    }

    await call(env, `run/${id}/${request.headers.get('perigee-region')}`);
    if (searchParams.has('replay') && !request.headers.has('perigee-replayed-from')) {
      return new Response(null, { headers: { 'perigee-replay': 'primary' } });
    }

    const result = async (): Promise<string> => {
      const text = await work(env, id).catch(String);
      if (searchParams.has('throw')) throw new Error('this route has a bug');
      return text;
    };
    switch (kind) {
      case 'stream':
        return stream(result);
      case 'socket':
        return socket(result);
      case 'link':
      case 'keyed-payment': {
        const { meta } = await env.DB.prepare('INSERT OR IGNORE INTO tokens VALUES (?)').bind(id).run();
        if (meta.changes === 0) return new Response('expired', { status: 410 });
      }
    }
    await request.text();
    return new Response(await result(), { headers: { 'cache-control': searchParams.get('cache') ?? 'no-store' } });
  },
};
