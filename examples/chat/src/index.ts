// Chat rooms that lose no message when a node fails. Each room is a Durable Object that numbers and stores its messages.
// A room starts near its first visitor, and follows its users.
//
// A client sends {"after": NUMBER} for the messages that it has missed, and {"id", "name", "text"} to post one. The room
// sends {"messages": [...], "more": BOOLEAN}. A client's own message coming back is the acknowledgement.
import { DurableObject } from 'cloudflare:workers';

interface Env {
  ROOMS: DurableObjectNamespace<Room>;
}

const pageSize = 200;

const isText = (value: unknown, maxLength: number) => typeof value === 'string' && value.length > 0 && value.length <= maxLength;

function parse(data: string | ArrayBuffer): Record<string, unknown> {
  try {
    return JSON.parse(String(data)) ?? {};
  } catch {
    return {};
  }
}

export class Room extends DurableObject<Env> {
  constructor(ctx: DurableObjectState, env: Env) {
    super(ctx, env);
    ctx.storage.sql.exec('CREATE TABLE IF NOT EXISTS messages (number INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE, name TEXT NOT NULL, text TEXT NOT NULL)');
    // The node answers heartbeats itself, so they do not wake a room that hibernates.
    ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair('ping', 'pong'));
  }

  count(): number {
    return Number(this.ctx.storage.sql.exec('SELECT max(number) AS count FROM messages').one().count);
  }

  fetch(): Response {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket: WebSocket, data: string | ArrayBuffer): void {
    const { after, id, name, text } = parse(data);
    const { sql } = this.ctx.storage;
    if (Number.isSafeInteger(after)) {
      const messages = sql.exec('SELECT * FROM messages WHERE number > ? ORDER BY number LIMIT ?', after, pageSize).toArray();
      return socket.send(JSON.stringify({ messages, more: messages.length === pageSize }));
    }
    if (!isText(id, 64) || !isText(name, 40) || !isText(text, 1000)) return socket.close(1008, 'invalid message');

    // A repeated ID inserts nothing. Its sender finds the first copy among the messages that it has missed.
    const messages = sql.exec('INSERT INTO messages (id, name, text) VALUES (?, ?, ?) ON CONFLICT (id) DO NOTHING RETURNING *', id, name, text).toArray();
    if (messages.length === 0) return;
    // These sends leave only when the insert is durable, so nobody sees a message that a failover could undo.
    const update = JSON.stringify({ messages, more: false });
    for (const member of this.ctx.getWebSockets()) if (member.readyState === WebSocket.OPEN) member.send(update);
  }
}

export default {
  async fetch(request: Request, env: Env): Promise<Response> {
    const room = /^\/rooms\/([\w-]{1,64})$/.exec(new URL(request.url).pathname)?.[1];
    if (!room) return new Response('Not found', { status: 404 });
    const stub = env.ROOMS.getByName(room);
    return request.headers.get('upgrade') === 'websocket' ? stub.fetch(request) : Response.json({ room, messages: await stub.count() });
  },
};
