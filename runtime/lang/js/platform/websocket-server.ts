// WebSocketPair of Cloudflare Workers, and Deno.upgradeWebSocket. A handler accepts a WebSocket by returning one end of a
// pair in a response with status 101. The host's socket then takes the place of that end.
//perigee:provides WebSocketPair upgradeWebSocket
import '../runtime/resident.ts';
import { host } from '../host.ts';
import { residency } from '../runtime/dispatch.ts';
import { abnormalClose, forget, Kind, readNext } from '../runtime/mailbox.ts';
import { defineInterfaces, state } from '../web/define.ts';
import { Response } from '../web/response.ts';
import { attach, closed, readyStates, receive, transmit, unconnected, WebSocket, workerBinaryType, type SocketState } from '../web/websocket.ts';

function newPair(role: SocketState['role'], readyState: number): [WebSocket, WebSocket] {
  const ends: [WebSocket, WebSocket] = [new WebSocket(unconnected), new WebSocket(unconnected)];
  ends.forEach((end, i) => Object.assign(end[state], { role, readyState, binaryType: workerBinaryType ?? 'arraybuffer', peer: ends[1 - i], inbox: [] }));
  residency.hasSockets = true;
  return ends;
}

export class WebSocketPair {
  declare 0: WebSocket;
  declare 1: WebSocket;

  constructor() {
    [this[0], this[1]] = newPair('pair', readyStates.OPEN);
  }

  *[Symbol.iterator](): Generator<WebSocket> {
    yield this[0];
    yield this[1];
  }
}

defineInterfaces({ WebSocketPair });

Object.defineProperty(Response.prototype, 'webSocket', {
  configurable: true,
  enumerable: true,
  get(this: Response) {
    return this[state].webSocket ?? null;
  },
});

residency.connectorFor = (end) => {
  const { peer: socket, inbox, handle: remote } = end instanceof WebSocket ? end[state] : ({} as Partial<SocketState>);
  if (inbox && remote !== undefined) { // It comes from a Durable Object, so the host passes the messages on.
    return (handle) => {
      Object.assign((end as WebSocket)[state], { inbox: undefined, handle: undefined, readyState: readyStates.CLOSED });
      forget(handle);
      forget(remote);
      host('websocket.join', handle, remote);
    };
  }
  if (!socket || !inbox) throw new TypeError('the webSocket of a response must be an end of a WebSocketPair that has not been accepted or returned before');
  return (handle, open) => {
    const s = socket[state];
    s.peer = (end as WebSocket)[state].peer = undefined;
    if (!open) return closed(socket, abnormalClose, '');
    attach(socket, handle);
    for (const output of inbox.splice(0)) transmit(socket, output);
    if (s.role === 'server') receive(socket, Kind.Open, s.protocol);
    else if (!s.inbox) readNext(handle);
  };
};

residency.upgradeForDeno = (request, { protocol = '' } = {}) => {
  const { headers } = request;
  if (headers.get('upgrade')?.toLowerCase() !== 'websocket') throw new TypeError("Invalid Header: 'upgrade' header must contain 'websocket'");
  const offered = headers.get('sec-websocket-protocol')?.split(',').map((name) => name.trim()) ?? [];
  if (protocol && !offered.includes(protocol)) throw new TypeError(`Protocol '${protocol}' not in the request's protocol list (non negotiable)`);
  const [webSocket, socket] = newPair('server', readyStates.CONNECTING);
  Object.assign(socket[state], { inbox: undefined, protocol, url: request.url.replace(/^http/, 'ws') });
  return { socket, response: new Response(null, { status: 101, webSocket, headers: protocol ? { 'sec-websocket-protocol': protocol } : {} }) };
};
