// /room/NAME takes the WebSocket of a client that edits a Yjs document. The client first gets the whole document. Each binary
// message is an update, which the room applies, stores and passes on. A text message asks for the document as JSON.
import { DurableObject } from 'cloudflare:workers';
import * as Y from 'yjs';

export class Room extends DurableObject {
  doc = new Y.Doc();

  /** @param {DurableObjectState} ctx @param {object} env */
  constructor(ctx, env) {
    super(ctx, env);
    const { sql } = ctx.storage;
    sql.exec('CREATE TABLE IF NOT EXISTS updates (data BLOB)');
    this.doc.transact(() => {
      for (const { data } of sql.exec('SELECT data FROM updates ORDER BY rowid')) Y.applyUpdate(this.doc, new Uint8Array(data));
    });
  }

  fetch() {
    const [client, server] = Object.values(new WebSocketPair());
    this.ctx.acceptWebSocket(server);
    server.send(Y.encodeStateAsUpdate(this.doc));
    return new Response(null, { status: 101, webSocket: client });
  }

  /** @param {WebSocket} sender @param {string | ArrayBuffer} message */
  webSocketMessage(sender, message) {
    if (typeof message === 'string') return sender.send(JSON.stringify(this.doc.getArray('rows')));
    Y.applyUpdate(this.doc, new Uint8Array(message));
    this.ctx.storage.sql.exec('INSERT INTO updates VALUES (?)', message);
    for (const member of this.ctx.getWebSockets()) if (member !== sender) member.send(message);
  }

  webSocketClose() {}

  webSocketError() {}
}

export default {
  /** @param {Request} request @param {{ ROOMS: DurableObjectNamespace }} env */
  fetch(request, env) {
    const [, kind, name] = new URL(request.url).pathname.split('/');
    return kind === 'room' ? env.ROOMS.getByName(name).fetch(request) : new Response('ready');
  },
};
