// On Cloudflare Workers, fetch with the header "Upgrade: websocket" opens a WebSocket. The response has one end of a pair,
// which the program accepts or returns to its own client. The other end is joined to an ordinary client socket.
//perigee:provides webSocket
import type { Outgoing } from '../runtime/transport.ts';
import { state } from '../web/define.ts';
import { fetchHooks } from '../web/fetch.ts';
import { isBodyless, Response } from '../web/response.ts';
import type { Bytes } from '../web/source.ts';
import { connect, transmit, unconnected, WebSocket } from '../web/websocket.ts';
import { fromBase64 } from './bytes.ts';
import { WebSocketPair } from './websocket-server.ts';

fetchHooks.upgrade = (request) => {
  const isHandshake = request.method === 'GET' && request.headers.values.get('upgrade')?.toLowerCase() === 'websocket';
  return isHandshake ? open(request, new URL(request.url).hostname.endsWith('.internal')) : undefined;
};

function open({ url, headers: { values }, signal }: Outgoing, isInternal: boolean): Promise<Response> {
  const protocols = values.get('sec-websocket-protocol')?.split(',').map((name) => name.trim());
  const headers = [...values].filter(([name]) => !/^(host|upgrade|connection|sec-websocket-.*)$/.test(name));
  const remote = new WebSocket(unconnected);
  let answer: Answer | undefined;
  if (isInternal) remote[state].responded = (json) => void (answer = parseAnswer(json));
  connect(remote, url, { protocols, headers: isInternal ? headers.filter(([name]) => name !== 'accept-encoding') : headers });
  const { promise, resolve, reject } = Promise.withResolvers<Response>();
  const abort = (): void => (remote.close(), reject(signal?.reason));
  signal?.addEventListener('abort', abort);
  remote.addEventListener('error', (event) => {
    const { error, message } = event as ErrorEvent;
    const status = /refused the handshake with status (\d+)$/.exec(message)?.[1];
    if (status) resolve(new Response(answer?.body, { status: Number(status), headers: answer?.headers }));
    else reject(error);
  });
  remote.addEventListener('open', () => {
    const { 0: webSocket, 1: local } = new WebSocketPair();
    forward(remote, local);
    forward(local, remote);
    local.accept();
    resolve(new Response(null, { status: 101, webSocket, headers: answer?.headers ?? (remote.protocol ? { 'sec-websocket-protocol': remote.protocol } : {}) }));
  });
  return promise.finally(() => signal?.removeEventListener('abort', abort));
}

/** The response of another function to a handshake, which a router passes on to its client. */
interface Answer {
  headers: string[][];
  body: Uint8Array | null;
}

function parseAnswer(json: string): Answer {
  const [status, fields, body] = JSON.parse(json) as [number, Record<string, string[] | null>, string];
  const names = Object.keys(fields).filter((name) => name !== 'Content-Length' && name !== 'Date');
  return { headers: names.flatMap((name) => fields[name]?.map((value) => [name, value]) ?? []), body: isBodyless(status) ? null : fromBase64(body) };
}

function forward(from: WebSocket, to: WebSocket): void {
  from[state].binaryType = 'arraybuffer';
  from.addEventListener('message', (event) => {
    const { data } = event as MessageEvent<string | ArrayBuffer>;
    transmit(to, typeof data === 'string' ? data : (new Uint8Array(data) as Bytes));
  });
  from.addEventListener('close', (event) => transmit(to, { code: (event as CloseEvent).code, reason: (event as CloseEvent).reason }));
}
