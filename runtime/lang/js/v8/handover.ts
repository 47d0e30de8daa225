// If a program returns a Durable Object's WebSocket unused, the node joins it to the client, and no message passes through this
// process. The node's side is runtime/container/process/v8join.go.
import { Response } from './messages.ts';

export const detach = Symbol('detach');

export interface ObjectSocket extends WebSocket {
  accept(options?: unknown): void;
  /** Gives up the socket's channel. It is absent once the program has accepted the socket. */
  [detach]?: () => { id: string; ended: Promise<void> };
}

export function handOver(response: Response & { webSocket?: ObjectSocket }): Response {
  const channel = response.webSocket?.[detach]?.();
  if (!channel) return response;

  // The channel may end with this request, so the body lasts until the node has taken it.
  const body = new ReadableStream({
    start: (controller) => controller.enqueue(new Uint8Array(1)),
    pull: (controller) => channel.ended.then(() => controller.close()),
  });
  return new Response(body, { headers: [...response.headers, ['perigee-join', channel.id]] });
}
