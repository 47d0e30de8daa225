// On Cloudflare Workers, fetch with the header "Upgrade: websocket" opens a WebSocket. The response has one end of a pair,
// which the program accepts or returns to its own client. The other end is joined to an ordinary client socket.
//perigee:provides webSocket
import type { Outgoing } from '../runtime/transport.ts';
import { state } from '../web/define.ts';
import { fetchHooks } from '../web/fetch.ts';
import { Response } from '../web/response.ts';
import type { Bytes } from '../web/source.ts';
import { transmit, WebSocket } from '../web/websocket.ts';
import { WebSocketPair } from './websocket-server.ts';

fetchHooks.upgrade = (request) => {
  const isHandshake = request.method === 'GET' && request.headers.values.get('upgrade')?.toLowerCase() === 'websocket';
  return isHandshake && !new URL(request.url).hostname.endsWith('.internal') ? open(request) : undefined;
};

function open({ url, headers: { values }, signal }: Outgoing): Promise<Response> {
  const protocols = values.get('sec-websocket-protocol')?.split(',').map((name) => name.trim());
  const headers = [...values].filter(([name]) => !/^(host|upgrade|connection|sec-websocket-.*)$/.test(name));
  const remote = new WebSocket(url, { protocols, headers });
  const { promise, resolve, reject } = Promise.withResolvers<Response>();
  const abort = (): void => (remote.close(), reject(signal?.reason));
  signal?.addEventListener('abort', abort);
  remote.addEventListener('error', (event) => {
    const { error, message } = event as ErrorEvent;
    const status = /refused the handshake with status (\d+)$/.exec(message)?.[1];
    if (status) resolve(new Response(null, { status: Number(status) }));
    else reject(error);
  });
  remote.addEventListener('open', () => {
    const { 0: webSocket, 1: local } = new WebSocketPair();
    forward(remote, local);
    forward(local, remote);
    local.accept();
    resolve(new Response(null, { status: 101, webSocket, headers: remote.protocol ? { 'sec-websocket-protocol': remote.protocol } : {} }));
  });
  return promise.finally(() => signal?.removeEventListener('abort', abort));
}

function forward(from: WebSocket, to: WebSocket): void {
  from[state].binaryType = 'arraybuffer';
  from.addEventListener('message', (event) => {
    const { data } = event as MessageEvent<string | ArrayBuffer>;
    transmit(to, typeof data === 'string' ? data : (new Uint8Array(data) as Bytes));
  });
  from.addEventListener('close', (event) => transmit(to, { code: (event as CloseEvent).code, reason: (event as CloseEvent).reason }));
}
