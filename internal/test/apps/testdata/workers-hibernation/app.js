import { DurableObject } from 'cloudflare:workers';

export class Room extends DurableObject {
  messages = 0;

  constructor(ctx, env) {
    super(ctx, env);
    ctx.storage.kv.put('starts', (ctx.storage.kv.get('starts') ?? 0) + 1);
  }

  fetch() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server, ['guest']);
    this.ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair('ping', 'pong'));
    server.serializeAttachment(new Map([['user', 'ann']]));
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket) {
    const { ctx } = this;
    const kept = [ctx.id.name, ctx.getTags(socket), socket.deserializeAttachment().get('user'), ctx.getWebSockets('guest')[0] === socket];
    socket.send(`start ${ctx.storage.kv.get('starts')}, message ${++this.messages}: ${kept.join(' ')}`);
  }
}

export default {
  async fetch(request, env) {
    if (!request.url.endsWith('/visit')) return new Response(); // such as the deploy's check
    const { webSocket } = await env.ROOM.getByName('hall').fetch(request.url, { headers: { upgrade: 'websocket' } });
    webSocket.accept();
    const ask = (message) => new Promise((resolve) => {
      webSocket.addEventListener('message', ({ data }) => resolve(data), { once: true });
      webSocket.send(message);
    });
    const answers = [await ask('first'), await ask('second')];
    for (let i = 0; i < 3; i++) { // automatic responses do not keep the object awake
      await scheduler.wait(5000);
      answers.push(await ask('ping'));
    }
    answers.push(await ask('third'));
    webSocket.close();
    return Response.json(answers);
  },
};
