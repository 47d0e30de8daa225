// Stands for the caller's side of platform/object-fetch.ts.
import { Buffer } from 'node:buffer';
import { IncomingBody, sendBody, type RequestHead, type ResponseHead } from '../platform/object-body.ts';
import { remoteError } from '../platform/remote-error.ts';
import type { Message, Target } from '../runtime/channel.ts';
import { encoder, streamSource } from '../web/source.ts';
import { openChannel, type Channel } from './channel.ts';
import { callSignal } from './client-signal.ts';
import { detach, type ObjectSocket } from './handover.ts';
import { Response, toBody } from './messages.ts';

declare const WebSocketPair: new () => Record<0 | 1, ObjectSocket>;

/** The bytes of an upload that may wait for the next frame. */
const batchSize = 64 << 10;

export function fetchObject(target: Target, request: Request): Promise<Response> {
  return new Promise((resolve, reject) => {
    const { method, url } = request;
    const signal = callSignal(request);
    signal?.throwIfAborted();
    const upload = request.body && streamSource(request.body);
    let download: IncomingBody | undefined;

    const finish = (): void => {
      signal?.removeEventListener('abort', abort);
      upload?.cancel();
    };
    const fail = (reason: unknown): void => {
      channel.close();
      finish();
      download?.fail(reason);
      reject(reason);
    };
    const abort = (): void => fail(signal?.reason);

    const responseOf = (head: ResponseHead): Response => {
      if (head.length === 3) throw remoteError(head[1], head[2]);
      const [status, statusText, entries, field] = head;
      const headers = entries.flatMap(([name, values]) => values.split('\n').map((value): [string, string] => [name, value]));
      if (status === 101) {
        finish();
        return new Response(null, { status, headers, webSocket: socketOf(channel) } as ResponseInit);
      }

      if (typeof field === 'number') download = new IncomingBody(channel, field, () => fail(undefined));
      const body = typeof field === 'string' ? encoder.encode(field) : toBody(download ?? null); // a string would add a Content-Type
      return new Response(body, { status, statusText: statusText || undefined, headers, encodeBody: download ? 'manual' : 'automatic' } as ResponseInit);
    };
    const message = (data: Message, last: boolean): void => {
      if (last) finish();
      if (download) return download.push(data);
      try {
        resolve(responseOf(JSON.parse(data as string) as ResponseHead));
      } catch (error) {
        fail(error);
      }
    };
    const close = (error: Error | undefined): void => fail(error ?? new Error('the Durable Object sent no complete response'));

    const head: RequestHead = [method, url, [...request.headers], upload && -1, Reflect.get(request, 'cf')];
    const channel = openChannel(target, JSON.stringify(head), { message, close }, true);
    signal?.addEventListener('abort', abort);
    if (upload) void sendBody(batching(channel), upload, false);
  });
}

/** workerd reads a body in pieces of 4 KiB, and each frame costs a request. So the pieces that arrive during one frame share the next. */
function batching(channel: Channel): Pick<Channel, 'open' | 'send' | 'writable'> {
  const pieces: Uint8Array[] = [];
  let size = 0;
  let sending: Promise<void> | undefined;

  const flush = (): void => {
    if (size > 0) channel.send(Buffer.concat(pieces.splice(0)));
    size = 0;
  };
  const drain = async (): Promise<void> => {
    while (size > 0) {
      flush();
      await channel.writable();
    }
    sending = undefined;
  };

  return {
    get open() {
      return channel.open;
    },
    send(data, last) {
      if (!(data instanceof Uint8Array) || data.length === 0) { // the end of the body, or its failure
        flush();
        return channel.send(data, last);
      }
      pieces.push(new Uint8Array(data)); // the program may reuse its buffer
      size += data.length;
      sending ??= drain();
      return size < batchSize;
    },
    writable: async () => sending,
  };
}

/** Returns one end of a pair, whose other end is joined to the channel. */
function socketOf(channel: Channel): WebSocket {
  const { 0: outer, 1: inner } = new WebSocketPair();
  const close = (code: number, reason: string): void => {
    // workerd refuses the codes that stand for no code and for a lost connection.
    if (code === 1005) inner.close();
    else inner.close(code === 1006 ? 1011 : code, Buffer.byteLength(reason) > 123 ? '' : reason);
  };

  inner.binaryType = 'arraybuffer';
  inner.accept();
  inner.addEventListener('message', ({ data }: MessageEvent<string | ArrayBuffer>) => channel.send(typeof data === 'string' ? data : new Uint8Array(data)));
  inner.addEventListener('error', () => channel.close(1006));
  inner.addEventListener('close', ({ code, reason }) => {
    channel.close(code, reason);
    close(code, reason);
  });

  channel.receiver = { message: (data) => inner.send(data), close: () => close(1011, '') };
  channel.closeSocket = close;

  const accept = outer.accept.bind(outer);
  outer.accept = (options) => {
    accept(options);
    delete outer[detach];
    channel.accept();
  };
  outer[detach] = () => {
    channel.open = false;
    accept();
    outer.close(); // frees the pair
    return channel;
  };
  return outer;
}
