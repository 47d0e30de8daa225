// Both sides of stub.fetch(). The first message in each direction is a head as JSON, which contains the body if that is a
// short string. Any other body follows in byte messages, and ends with an empty one, or with a text that describes its failure.
import './websocket-server.ts';
import { host } from '../host.ts';
import { openChannel, type Channel, type Receiver, type Target } from '../runtime/channel.ts';
import { residency } from '../runtime/dispatch.ts';
import { Written } from '../runtime/mailbox.ts';
import { Client, isDisconnect } from '../web/client-signal.ts';
import { Content, textType } from '../web/content.ts';
import { currentCaller, withCaller } from '../web/stack-trace.ts';
import { state } from '../web/define.ts';
import { headersWithValues, type Entry, type Headers } from '../web/headers.ts';
import { incomingRequest, noHeaders, type Request as WebRequest } from '../web/request.ts';
import { fromState, Response as WebResponse } from '../web/response.ts';
import type { Source } from '../web/source.ts';
import { attach, readyStates, unconnected, WebSocket, workerBinaryType } from '../web/websocket.ts';
import { IncomingBody, sendBody, splitBody, type BodyField, type RequestHead, type ResponseHead } from './object-body.ts';
import { describeError, remoteError } from './remote-error.ts';

const switchingProtocols = 101;

/** Spreading a Map costs as much as 15 calls, and forEach half of that. */
function entriesOf(headers: Headers): Entry[] {
  const { values } = headers[state];
  const type = values.size === 1 && values.get('content-type');
  if (type) return [['content-type', type]];

  const entries: Entry[] = [];
  values.forEach((value, name) => (entries[entries.length] = [name, value]));
  return entries;
}

/** Does not create the headers of a plain text or JSON response, unless the program has replaced their getter. */
function responseEntries(response: WebResponse): Entry[] {
  const { headers, isJSON } = response[state];
  if (headers || Object.getPrototypeOf(response) !== WebResponse.prototype || Object.hasOwn(response, 'headers')) return entriesOf(response.headers);
  return [['content-type', isJSON ? 'application/json' : textType]];
}

/** Sends a request to an object. It follows no redirects. */
export function fetchObject(target: Target, given: Request): Promise<Response> {
  const caller = currentCaller();
  return new Promise((resolve, reject) => {
    const request = given as unknown as WebRequest;
    const { method, url, headers, content, signal } = request[state];
    if (signal?.aborted) throw signal.reason;
    const [field, upload] = splitBody(content && content.take());
    let body: IncomingBody | undefined;
    const finish = (): void => {
      signal?.removeEventListener('abort', abort);
      upload?.cancel();
    };
    const fail = (reason: unknown): void => {
      channel.close();
      finish();
      body?.fail(reason);
      reject(withCaller(reason, caller));
    };
    const abort = (): void => fail(signal?.reason);
    const receiver: Receiver = {
      close: (error) => fail(error ?? new Error('the Durable Object sent no complete response')),
      hasCalls: () => body?.isAwaited() ?? true,
      message(data, last) {
        if (last) finish();
        if (body) return body.push(data);
        const head = JSON.parse(data as string) as ResponseHead;
        if (head.length === 3) return reject(withCaller(remoteError(head[1], head[2]), caller));
        const [status, statusText, entries, size] = head;
        if (typeof size === 'number') body = new IncomingBody(channel, size, () => fail(undefined));
        const payload = body ?? (size as string | null);
        const webSocket = status === switchingProtocols ? (finish(), socketOf(channel)) : undefined;
        const fields = { status, statusText, headers: headersWithValues(entries, true), content: payload === null ? null : new Content(payload), url, webSocket };
        resolve(fromState(fields) as unknown as Response);
      },
    };
    const first: RequestHead = [method, url, headers === noHeaders ? [] : entriesOf(request.headers), field, request.cf];
    const channel = openChannel(target, JSON.stringify(first), receiver, true);
    signal?.addEventListener('abort', abort);
    if (upload) void sendBody(channel, upload, false);
  });
}

/** Returns the caller's end of a socket. The host keeps its messages until it is accepted or returned in a response. */
function socketOf(channel: Channel): WebSocket {
  channel.release();
  const socket = new WebSocket(unconnected);
  Object.assign(socket[state], { role: 'pair', readyState: readyStates.OPEN, binaryType: workerBinaryType ?? 'arraybuffer', inbox: [] });
  attach(socket, channel.handle);
  return socket;
}

/** What serveFetch needs from the object. */
export interface FetchServer {
  fetch(request: Request): unknown;
  failed(error: unknown): void;
  /** Follows each call of fetch, when its response has been sent. */
  finished(): void;
  /** Wraps the connection of the object's end of a WebSocketPair to the host. */
  connect(socket: WebSocket | undefined, handle: number, connect: () => void): void;
}

/** Answers a request on the object's side. It resolves when the response has been sent, and never rejects. */
export async function serveFetch(server: FetchServer, first: string, channel: Channel): Promise<void> {
  const [method, url, entries, field, cf] = JSON.parse(first) as RequestHead;
  const body = typeof field === 'number' ? new IncomingBody(channel, field) : undefined;
  const caller = Client.create();
  const request = incomingRequest(url, method, () => headersWithValues(entries, false), null, caller);
  const fields = request[state];
  if (field !== null) fields.content = new Content(body ?? (field as string));
  if (cf !== null) fields.cf = cf;
  fields.incoming = undefined;
  let download: Source | undefined;
  channel.receiver = {
    message: (data) => body?.push(data),
    close(error) {
      caller?.leave();
      body?.fail(error ?? new Error('the caller has canceled the request'));
      download?.cancel(new DOMException('The client has disconnected', 'AbortError'));
    },
  };
  try {
    const response = await server.fetch(request as unknown as Request);
    if (!(response instanceof WebResponse) || !response.status) throw new TypeError("Incorrect type for Promise: the Promise did not resolve to 'Response'.");
    const { status, statusText, content, webSocket } = response[state];
    let responseField: BodyField;
    [responseField, download] = splitBody(content && content.take());
    const head = JSON.stringify([status, statusText, responseEntries(response), responseField] satisfies ResponseHead);
    if (webSocket) return upgrade(server, channel, request, head, webSocket);
    channel.send(head, !download);
    if (download) await (channel.open ? sendBody(channel, download, true) : download.cancel());
  } catch (error) {
    if (!caller?.reason || !isDisconnect(error)) server.failed(error);
    channel.send(JSON.stringify([0, ...describeError(error)] satisfies ResponseHead), true);
  } finally {
    body?.fail(new TypeError("Can't read from request stream after response has been sent."));
    server.finished();
  }
}

function upgrade(server: FetchServer, channel: Channel, request: WebRequest, head: string, end: unknown): void {
  if (request.headers.get('upgrade')?.toLowerCase() !== 'websocket') {
    throw new TypeError('the response has a WebSocket, but the request did not ask for one: check its Upgrade header first');
  }
  const connect = residency.connectorFor!(end);
  const open = channel.open && host<number>('channel.send', channel.handle, head, true, false, true) !== Written.Closed;
  channel.release();
  server.connect((end as WebSocket)[state].peer, open ? channel.handle : 0, () => connect(channel.handle, open));
}
