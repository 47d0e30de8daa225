// /NAME takes a WebSocket. A room answers bytes with their number, a number with that many bytes, and other text with itself.
import { DurableObject } from 'cloudflare:workers';

export class Room extends DurableObject {
  fetch() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(/** @type {WebSocket} */ socket, /** @type {string | ArrayBuffer} */ message) {
    if (typeof message !== 'string') socket.send(String(message.byteLength));
    else socket.send(Number(message) ? new Uint8Array(Number(message)) : message);
  }

  webSocketClose() {}
}

export default {
  fetch(/** @type {Request} */ request, /** @type {any} */ env) {
    return env.ROOMS.getByName(new URL(request.url).pathname).fetch(request);
  },
};
