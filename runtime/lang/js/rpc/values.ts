// The values that RPC passes in addition to structured-cloneable data: stubs, streams and HTTP messages.
import { fromBase64, toBase64 } from '../platform/bytes.ts';
import { Content, extractContent } from '../web/content.ts';
import { state } from '../web/define.ts';
import { Headers } from '../web/headers.ts';
import { Request } from '../web/request.ts';
import { Response } from '../web/response.ts';
import { ignore, toSource, toStream, type Bytes, type Source } from '../web/source.ts';
import { withContent } from '../web/with-content.ts';
import { RpcTarget, ServiceStub } from './classes.ts';
import { dispose, handlerOf, Result, Stub, type Remote } from './stub.ts';

type Fields = [string, string][];
type BodyDescription = null | ['text' | 'bytes', string] | ['source', number, number | null];

/** The numbers are IDs of the sender's exports. */
export type Description =
  | ['stub' | 'writable', number]
  | ['readable', BodyDescription]
  | ['headers', Fields]
  | ['request', BodyDescription, { method: string; headers: Fields; redirect: string; cf: unknown }, string]
  | ['response', BodyDescription, { status: number; statusText: string; headers: Fields }];

/** Makes a value available to the other side, and returns its ID. */
export type Export = (value: unknown) => number;

/** Describes a value that is passed by reference, or returns undefined. */
export function describe(value: object, add: Export): Description | undefined {
  const handler = handlerOf(value);
  if (handler instanceof Stub) return ['stub', add(handler.duplicate().proxy())];
  if (handler) throw cannotSerialize(handler instanceof Result ? 'RpcPromise' : 'RpcProperty');
  if (typeof value === 'function' || value instanceof RpcTarget || value instanceof ServiceStub) return ['stub', add(value)];
  if ((value as object) instanceof Headers) return ['headers', [...(value as Headers)] as Fields];
  return describeMessage(value, add) ?? describeStream(value, add);
}

function cannotSerialize(type: string): DOMException {
  return new DOMException(`Could not serialize object of type "${type}". This type does not support serialization.`, 'DataCloneError');
}

function describeMessage(value: object, add: Export): Description | undefined {
  if (value instanceof Request) {
    const { method, url, cf, [state]: { content, options } } = value;
    return ['request', describeBody(content, add), { method, headers: [...value.headers] as Fields, redirect: options.redirect, cf }, url];
  }
  if (!(value instanceof Response)) return undefined;
  const { status, statusText, content, webSocket } = value[state];
  if (webSocket) throw cannotSerialize('WebSocket');
  return ['response', describeBody(content, add), { status, statusText, headers: [...value.headers] as Fields }];
}

function describeStream(value: object, add: Export): Description | undefined {
  if (value instanceof ReadableStream) return ['readable', describeBody(extractContent(value, new Map()), add)];
  if (!(value instanceof WritableStream)) return undefined;
  const writer = value.getWriter();
  const abort = (reason: unknown) => writer.abort(reason).catch(ignore);
  let closing = false;
  return ['writable', add({
    write: (chunk: unknown) => writer.write(chunk),
    close: () => ((closing = true), writer.close()),
    abort,
    [dispose]: () => closing || abort(new Error('WritableStream received over RPC was disconnected because the remote execution context has ended.')),
  })];
}

/** The largest piece of a stream in one message. A body of at most this size travels with its description. */
const pieceSize = 64 * 1024;
/** How many pieces a reader asks for in advance, so that it does not wait a round trip for each. */
const piecesAhead = 16;

function describeBody(content: Content | null, add: Export): BodyDescription {
  if (!content) return null;
  const payload = content.take();
  if (typeof payload === 'string' && payload.length <= pieceSize) return ['text', payload];
  if (payload instanceof Uint8Array && payload.length <= pieceSize) return ['bytes', toBase64(payload)];
  const source = toSource(payload);
  return ['source', add(serveSource(source)), source.length ?? null];
}

/** Returns an object whose read() may be called again before it has finished. */
function serveSource(source: Source): object {
  let previous: Promise<Bytes | null> = Promise.resolve(null);
  let rest: Bytes | null = new Uint8Array(0);
  const next = async (): Promise<Bytes | null> => {
    while (rest?.length === 0) rest = await source.read();
    if (!rest) return null;
    const piece = rest.subarray(0, pieceSize);
    rest = rest.subarray(pieceSize);
    return piece;
  };
  return {
    read() {
      const piece = previous.then(next);
      previous = piece.catch(() => (rest = null));
      return piece;
    },
    [dispose]: () => rest && source.cancel(new Error('ReadableStream sent over RPC was canceled or disconnected.')),
  };
}

/** Creates the value for a description. New stubs are added to the list. */
export function revive(description: Description, remote: (id: number) => Remote, stubs: Stub[]): unknown {
  const content = (body: BodyDescription): Content | null => {
    if (body?.[0] === 'source') return new Content(remoteSource(remote(body[1]), body[2] ?? undefined));
    return body && new Content(body[0] === 'text' ? body[1] : (fromBase64(body[1]) as Bytes));
  };
  const withBody = (message: Request | Response, body: BodyDescription) => withContent(message, content(body));
  switch (description[0]) {
    case 'stub': return stubs[stubs.push(new Stub(remote(description[1]))) - 1].proxy();
    case 'headers': return new Headers(description[1]);
    case 'request': return withBody(new Request(description[3], description[2]), description[1]);
    case 'response': return description[2].status === 0 ? Response.error() : withBody(new Response(null, description[2]), description[1]);
    case 'writable': return remoteSink(new Stub(remote(description[1])));
    case 'readable': {
      const source = toSource(content(description[1])!.take());
      return toStream(() => source);
    }
  }
}

function remoteSource(remote: Remote, length: number | undefined): Source {
  const stub = new Stub(remote);
  const ahead: Result[] = [];
  let wanted = 2; // a short body needs one piece and its end
  let ended = false;
  const end = (): null => ((ended = true), stub.dispose(), null);
  return {
    length,
    async read() {
      if (ended) return null;
      while (ahead.length < wanted) ahead.push(stub.invoke(['read'], []));
      wanted = Math.min(2 * wanted, piecesAhead);
      try {
        return ((await ahead.shift()!.promise) as Bytes | null) ?? end();
      } catch (error) {
        stub.dispose();
        throw error;
      }
    },
    cancel: () => void end(),
  };
}

function remoteSink(stub: Stub): WritableStream {
  const call = (method: string, ...args: unknown[]) => stub.invoke([method], args).promise as Promise<void>;
  return new WritableStream({
    write: (chunk) => call('write', chunk).catch((error) => (stub.dispose(), Promise.reject(error))),
    close: () => call('close').finally(() => stub.dispose()),
    abort: (reason) => call('abort', reason).finally(() => stub.dispose()),
  });
}
