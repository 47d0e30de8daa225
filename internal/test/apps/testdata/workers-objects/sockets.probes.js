import { DurableObject, env } from 'cloudflare:workers';
import { errorName, fresh, until } from './helpers.js';

export class Room extends DurableObject {
  closed = [];

  fetch(request) {
    const tags = new URL(request.url).searchParams.getAll('tag');
    const [client, server] = Object.values(new WebSocketPair());
    if (tags.length > 0) {
      this.ctx.acceptWebSocket(server, tags);
      server.serializeAttachment({ tags: new Set(tags) });
    } else {
      server.accept();
      server.addEventListener('message', ({ data }) => server.send(`ordinary ${data}`));
    }
    server.send('welcome');
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket, message) {
    if (typeof message !== 'string') return socket.send(`${message.constructor.name} ${message.byteLength}`);
    if (message === 'leave') return socket.close(4000, 'bye');
    if (message === 'who') return socket.send(JSON.stringify([this.ctx.getTags(socket), [...socket.deserializeAttachment().tags], this.ctx.getWebSocketAutoResponseTimestamp(socket) instanceof Date]));
    for (const other of this.ctx.getWebSockets(message)) other.send(`to ${message}`);
  }

  webSocketClose(socket, code, reason, wasClean) {
    this.closed.push([this.ctx.getTags(socket), code, reason, wasClean]);
    socket.close(code, reason);
  }

  state() { return { closed: this.closed, open: this.ctx.getWebSockets().length }; }

  answerPings() {
    const before = this.ctx.getWebSocketAutoResponse();
    this.ctx.setWebSocketAutoResponse(new WebSocketRequestResponsePair('ping', 'pong'));
    const { request, response } = this.ctx.getWebSocketAutoResponse();
    return [before, request, response];
  }

  misuse() {
    const accept = (tags, prepare) => errorName(() => {
      const socket = new WebSocketPair()[1];
      prepare?.(socket);
      this.ctx.acceptWebSocket(socket, tags);
    });
    return Promise.all([accept(Array.from('abcdefghijk')), accept(['x'.repeat(257)]), accept([], (socket) => socket.accept()), errorName(() => this.ctx.getTags(new WebSocketPair()[1]))]);
  }
}

async function join(room, query = '') {
  const { webSocket } = await room.fetch(`http://room/?${query}`, { headers: { upgrade: 'websocket' } });
  const events = [];
  webSocket.addEventListener('message', ({ data }) => events.push(data));
  webSocket.addEventListener('close', ({ code, reason }) => events.push([code, reason]));
  webSocket.accept();
  const received = (count) => until(() => events.length >= count && events);
  return { webSocket, received, send: (...messages) => messages.forEach((message) => webSocket.send(message)) };
}

export default {
  async 'ordinary sockets'() {
    const room = fresh(env.ROOM);
    const client = await join(room);
    client.send('hello');
    return [await client.received(2), await room.state()];
  },
  async 'tags and attachments'() {
    const room = fresh(env.ROOM);
    const [a, b] = [await join(room, 'tag=all&tag=a'), await join(room, 'tag=all')];
    a.send('who', new Uint8Array(3), 'a', 'all');
    return [await a.received(5), await b.received(2), await room.state()];
  },
  async 'automatic responses'() {
    const room = fresh(env.ROOM);
    const [pair, client] = [await room.answerPings(), await join(room, 'tag=a')];
    client.send('ping');
    await client.received(2);
    client.send('who');
    // An automatic response does not wait at the output gate, so it may pass a message.
    return [pair, (await client.received(3)).toSorted()];
  },
  async 'the client closes'() {
    const room = fresh(env.ROOM);
    (await join(room, 'tag=a')).webSocket.close(4001, 'done');
    return until(async () => {
      const state = await room.state();
      return state.closed.length > 0 && state.open === 0 && state;
    });
  },
  async 'the object closes'() {
    const client = await join(fresh(env.ROOM), 'tag=a');
    client.send('leave');
    return client.received(2);
  },
  misuse: () => fresh(env.ROOM).misuse(),
};
