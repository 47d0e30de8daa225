// The WebSockets of ctx.acceptWebSocket. The host keeps them with their tags and attachments while the object hibernates
// (runtime/host/mailbox/hibernation.go). An instance creates a WebSocket for each when it first needs one.
import { host } from '../host.ts';
import { forget, readNext } from '../runtime/mailbox.ts';
import { defineInterfaces, state } from '../web/define.ts';
import { encoder } from '../web/source.ts';
import { readyStates, unconnected, WebSocket } from '../web/websocket.ts';
import { decode, encode } from './clone.ts';

// The limits of Workers.
const maxTags = 10;
const maxTagLength = 256;
const maxAttachmentBytes = 16_384;
const maxAutoResponseLength = 2048;

/** What the host knows about a socket. */
interface Kept {
  tags: string[];
  /** Empty if there is none. */
  attachment: string;
  respondedAt: number;
}

const byHandle = new Map<number, WebSocket>();
/** The accepted sockets whose response has not been returned yet. */
const unconnectedSockets = new Set<WebSocket>();
/** Null stands for what has not been loaded from the host yet. */
const accepted = new WeakMap<WebSocket, string[] | null>();
const attachments = new WeakMap<WebSocket, string>();

const describe = (handle: number | undefined): Kept | null => (handle === undefined ? null : host<Kept | null>('object.socket', handle));

function restore(handle: number): WebSocket {
  const socket = new WebSocket(unconnected);
  const s = socket[state];
  s.role = 'pair';
  s.readyState = readyStates.OPEN;
  s.binaryType = 'arraybuffer';
  s.handle = handle;
  byHandle.set(handle, socket);
  accepted.set(socket, null);
  return socket;
}

function load(socket: WebSocket, kept?: Kept | null): void {
  if (accepted.get(socket) !== null) return;
  kept ??= describe(socket[state].handle);
  accepted.set(socket, kept?.tags ?? []);
  attachments.set(socket, kept?.attachment ?? '');
}

/** Returns the socket for an event, or undefined if the handle is not that of an accepted one. */
export function socketFor(handle: number): WebSocket | undefined {
  const known = byHandle.get(handle);
  const kept = known ? null : describe(handle);
  if (!kept) return known;
  const socket = restore(handle);
  load(socket, kept);
  return socket;
}

/** Marks a socket as closed. Its tags and attachment stay readable. */
export function markClosed(socket: WebSocket): void {
  load(socket);
  byHandle.delete(socket[state].handle!);
  socket[state].readyState = readyStates.CLOSED;
}

/** Hands an accepted socket to the host when its response is returned. The handle is 0 if the caller has left. */
export function connectSocket(socket: WebSocket | undefined, handle: number, connect: () => void): void {
  if (!socket || !unconnectedSockets.has(socket) || !handle) return connect();
  try {
    keep(socket, handle);
  } catch (error) {
    host('stream.close', handle, 1013, 'the function is overloaded');
    throw error;
  }
  unconnectedSockets.delete(socket);
  connect();
  forget(handle);
}

/** Closes and returns the accepted sockets that have reached no client. Call it when no handler could still return them. */
export function closeUnconnected(): WebSocket[] {
  if (unconnectedSockets.size === 0) return [];
  const orphans = [...unconnectedSockets].filter(({ [state]: { peer } }) => !peer || peer[state].inbox); // unless the object uses both ends
  for (const socket of orphans) {
    unconnectedSockets.delete(socket);
    markClosed(socket);
  }
  return orphans;
}

function keep(socket: WebSocket, handle: number): void {
  host('object.acceptSocket', handle, accepted.get(socket), attachments.get(socket) ?? '');
  byHandle.set(handle, socket);
}

export function acceptWebSocket(socket: WebSocket, tags: Iterable<unknown> = []): void {
  if (!(socket instanceof WebSocket) || socket[state].role !== 'pair') throw new TypeError('acceptWebSocket() needs an end of a WebSocketPair');
  const s = socket[state];
  if (!s.inbox) throw new Error('Cannot call `acceptWebSocket()` if the WebSocket was already accepted via `accept()`');
  const list = [...new Set(Array.from(tags, String))];
  if (list.length > maxTags) throw new Error(`a Hibernatable WebSocket cannot have more than ${maxTags} tags`);
  const long = list.find((tag) => tag.length > maxTagLength);
  if (long) throw new Error(`"${long}" is longer than the max tag length (${maxTagLength} characters).`);
  accepted.set(socket, list);
  if (s.handle === undefined) {
    unconnectedSockets.add(socket);
  } else {
    keep(socket, s.handle);
    readNext(s.handle);
    forget(s.handle);
  }
  s.inbox = undefined;
}

export function getWebSockets(tag?: string | null): WebSocket[] {
  const wanted = tag === undefined || tag === null ? null : `${tag}`;
  const sockets = host<number[]>('object.sockets', wanted).map((handle) => byHandle.get(handle) ?? restore(handle));
  for (const socket of unconnectedSockets) if (wanted === null || accepted.get(socket)!.includes(wanted)) sockets.push(socket);
  return sockets;
}

export function getTags(socket: WebSocket): string[] {
  load(socket);
  const tags = accepted.get(socket);
  if (!tags) throw new Error("you must call 'acceptWebSocket()' before attempting to access the tags of a WebSocket.");
  return [...tags];
}

Object.assign(WebSocket.prototype, {
  serializeAttachment(this: WebSocket, value: unknown): void {
    const text = encode(value, { instances: true });
    const size = text.length * 3 > maxAttachmentBytes ? encoder.encode(text).length : 0;
    if (size > maxAttachmentBytes) throw new Error(`A WebSocket 'attachment' cannot be larger than ${maxAttachmentBytes} bytes. 'attachment' was ${size} bytes.`);
    load(this);
    const { handle } = this[state];
    if (handle !== undefined && accepted.has(this)) host('object.attach', handle, text);
    attachments.set(this, text);
  },

  deserializeAttachment(this: WebSocket): unknown {
    load(this);
    const text = attachments.get(this);
    return text ? decode(text) : null;
  },
});

class WebSocketRequestResponsePair {
  readonly request: string;
  readonly response: string;

  constructor(request: unknown, response: unknown) {
    this.request = `${request}`;
    this.response = `${response}`;
  }
}

defineInterfaces({ WebSocketRequestResponsePair });

export function setWebSocketAutoResponse(pair?: WebSocketRequestResponsePair | null): void {
  if (pair === undefined || pair === null) return host('object.setAutoResponse');
  if (!(pair instanceof WebSocketRequestResponsePair)) throw new TypeError('setWebSocketAutoResponse() needs a WebSocketRequestResponsePair');
  if (Math.max(pair.request.length, pair.response.length) > maxAutoResponseLength) {
    throw new RangeError(`the request and the response of setWebSocketAutoResponse() cannot be longer than ${maxAutoResponseLength} characters`);
  }
  host('object.setAutoResponse', pair.request, pair.response);
}

export function getWebSocketAutoResponse(): WebSocketRequestResponsePair | null {
  const pair = host<[string, string] | null>('object.autoResponse');
  return pair && new WebSocketRequestResponsePair(...pair);
}

export function getWebSocketAutoResponseTimestamp(socket: WebSocket): Date | null {
  const time = describe(socket[state].handle)?.respondedAt;
  return time ? new Date(time) : null;
}
