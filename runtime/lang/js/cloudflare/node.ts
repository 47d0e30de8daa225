// cloudflare:node connects a node:http server to a Worker's fetch handler.
import { serveRequest } from '../node/http/bridge.ts';
import { listening, Server } from '../node/http/server.ts';
import { currentContext } from '../runtime/dispatch.ts';

type Port = number | { port: number };

export async function handleAsNodeRequest(target: Port, request: Request): Promise<Response> {
  const port = typeof target === 'number' ? target : target.port;
  for (const [server, serverPort] of listening) {
    if (serverPort === port) return serveRequest(server, request, currentContext());
  }
  throw new Error(`no HTTP server listens on port ${port}: call server.listen(${port}) first`);
}

export function httpServerHandler(target: Port | Server): { fetch(request: Request): Promise<Response> } {
  return { fetch: async (request) => (target instanceof Server ? serveRequest(target, request, currentContext()) : handleAsNodeRequest(target, request)) };
}

// Functions accept no TCP connections. A program can import these, and test whether they exist.
export const connectHandler = undefined;
export const handleAsNodeConnection = undefined;
