import { DurableObject } from 'cloudflare:workers';
import { engine, multiline } from './library.ts';

type Socket = WebSocket & { accept(): void };
declare const WebSocketPair: new () => Record<0 | 1, Socket>;

interface Env {
  ROOM: { getByName(name: string): { fetch(request: Request): Promise<Response & { webSocket: Socket }> } };
}

export class Room extends DurableObject {
  fetch(request: Request): Response {
    if (request.method === 'POST') return new Response(request.body);

    const { 0: client, 1: server } = new WebSocketPair();
    this.ctx.acceptWebSocket(server);
    server.send(multiline);
    if (request.url.endsWith('/full')) server.close(4000, 'full');
    return new Response(null, { status: 101, webSocket: client, headers: { 'sec-websocket-protocol': 'chat' } } as ResponseInit);
  }

  webSocketMessage(socket: Socket, text: string): void {
    try {
      socket.send(text === 'library' ? engine.name : text);
    } catch (error) {
      socket.send(String(error));
    }
  }
}

/** Passes on the object's messages, with a prefix. */
function relay(upstream: Socket): Response {
  const { 0: client, 1: server } = new WebSocketPair();
  server.accept();
  upstream.accept();
  upstream.addEventListener('message', ({ data }) => server.send(`${engine.name}: ${data}`));
  return new Response(null, { status: 101, webSocket: client } as ResponseInit);
}

/** Returns what the object echoes: the client's body, the same from one reused buffer, or the failure of a stream. */
async function upload(request: Request, env: Env): Promise<Response> {
  let body = request.body;
  if (!request.url.endsWith('/forwarded')) {
    const bytes = new Uint8Array(await request.arrayBuffer());
    const piece = new Uint8Array(1000);
    let at = 0;
    const pull = async (controller: ReadableStreamDefaultController): Promise<void> => {
      await new Promise((resolve) => setTimeout(resolve));
      if (at === bytes.length) return request.url.endsWith('/broken') ? controller.error(new Error('cut off')) : controller.close();
      piece.set(bytes.subarray(at, (at += piece.length)));
      controller.enqueue(piece);
    };
    body = new ReadableStream({ pull }, { highWaterMark: 0 });
  }

  const echo = env.ROOM.getByName('echo').fetch(new Request(request.url, { method: 'POST', body }));
  return new Response(await echo.then((response) => response.text()).catch(String));
}

export default {
  async fetch(request: Request, env: Env): Promise<Response> {
    if (request.url.endsWith('/crash')) for (const all = []; ; ) all.push(new Array(1 << 20).fill(0.5));
    if (request.method === 'POST') return upload(request, env);
    if (!request.headers.has('upgrade')) return new Response('ok');

    const response = await env.ROOM.getByName(engine.name).fetch(request);
    return request.url.endsWith('/relay') ? relay(response.webSocket) : new Response(null, response);
  },
};
