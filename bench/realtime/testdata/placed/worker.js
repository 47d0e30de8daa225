// /room/NAME takes a WebSocket whose messages are stored and echoed. /counter/NAME/METHOD calls a method of the same room.
import { DurableObject } from 'cloudflare:workers';

export class Room extends DurableObject {
  async write() {
    const value = ((await this.ctx.storage.get('value')) ?? 0) + 1;
    await this.ctx.storage.put('value', value);
    return value;
  }

  // Adds 1 MiB that cannot be compressed, and returns the size of the database.
  grow() {
    const { sql } = this.ctx.storage;
    sql.exec('CREATE TABLE IF NOT EXISTS files (data BLOB); INSERT INTO files VALUES (randomblob(1048576))');
    return sql.databaseSize;
  }

  fetch() {
    this.ctx.storage.sql.exec('CREATE TABLE IF NOT EXISTS messages (text TEXT)');
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    return new Response(null, { status: 101, webSocket: client });
  }

  webSocketMessage(socket, text) {
    this.ctx.storage.sql.exec('INSERT INTO messages VALUES (?)', text);
    socket.send(text);
  }

  webSocketClose() {}

  webSocketError() {}
}

export default {
  async fetch(request, env) {
    const [, kind, name, method] = new URL(request.url).pathname.split('/');
    if (kind === 'room') return env.ROOMS.getByName(name).fetch(request);
    return new Response(kind === 'counter' ? String(await env.ROOMS.getByName(name)[method]()) : 'ready');
  },
};
