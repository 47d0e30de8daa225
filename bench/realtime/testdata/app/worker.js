// GET /counter/NAME/METHOD?count=N calls a method N times in a row, and /room/NAME takes a WebSocket.
import { DurableObject } from 'cloudflare:workers';

export class Counter extends DurableObject {
  async read() {
    return (await this.ctx.storage.get('value')) ?? 0;
  }

  async write() {
    const value = (await this.read()) + 1;
    await this.ctx.storage.put('value', value);
    return value;
  }

  // Returns the number of alarms that have run so far.
  async arm() {
    await this.ctx.storage.setAlarm(Date.now() + 1000);
    return this.alarms();
  }

  async alarms() {
    return (await this.ctx.storage.get('alarms')) ?? 0;
  }

  async alarm() {
    await this.ctx.storage.put('alarms', (await this.alarms()) + 1);
  }
}

export class Room extends DurableObject {
  used = false;

  constructor(ctx, env) {
    super(ctx, env);
    ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair('ping', 'pong'));
  }

  fetch() {
    this.used = true;
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket, message) {
    if (message === 'state') socket.send(this.used ? 'awake' : 'woken');
    else if (message.startsWith('all')) for (const member of this.ctx.getWebSockets()) member.send(message);
    else socket.send(message);
    this.used = true;
  }

  webSocketClose() {}

  webSocketError() {}
}

export default {
  async fetch(request, env) {
    const url = new URL(request.url);
    const [, kind, name, method] = url.pathname.split('/');
    if (kind === 'room') return env.ROOMS.getByName(name).fetch(request);
    if (kind !== 'counter') return new Response('ready');
    const counter = env.COUNTERS.getByName(name);
    let result;
    for (let n = Number(url.searchParams.get('count') ?? 1); n > 0; n--) result = await counter[method]();
    return new Response(String(result));
  },
};
