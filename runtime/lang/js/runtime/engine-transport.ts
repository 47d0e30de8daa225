// The transport of a component made by `perigee build`. It uses wasi:http through the engine, which cannot cancel
// a request. Request bodies are buffered.
import { state } from '../web/define.ts';
import { HeaderList, Headers } from '../web/headers.ts';
import { isSource, readAll, streamSource, toStream, type Source } from '../web/source.ts';
import { Trailer } from '../web/trailer.ts';
import { logException } from './console.ts';
import { engineFetch, EngineResponse, EngineStream, instance } from './engine.ts';
import { decodeHeader, encodeHeader } from './header-text.ts';
import type { Incoming, Outgoing, Transport } from './transport.ts';

const EngineDecompression = DecompressionStream;

/** The initializer script provides the host call, whose stub traps (runtime/lang/engine/program.go). */
const globals = globalThis as { perigeeTrap?: (step: number, address: number, length: number) => never };
const trap = globals.perigeeTrap;
delete globals.perigeeTrap;

export const engineTransport: Transport = {
  requestHeaders() {
    const { headers, url } = instance.event!.request;
    return receivedFields(headers).set('host', new URL(url).host);
  },

  requestBody: () => streamSource(instance.event!.request.body!),

  respond(status, headers, payload) {
    const body = isSource(payload) ? toStream(() => trappingOnFailure(payload), EngineStream) : payload || null;
    return new EngineResponse(body, { status, headers: headers && entries(headers) });
  },

  send(request) {
    return unlessAborted(send(request), request.signal);
  },
};

/** The engine would end a failed body as if it were complete. A trap leaves it unfinished, which wasi:http defines as corrupt. */
function trappingOnFailure(body: Source): Source {
  const fail = (error: unknown): never => {
    logException(error);
    return trap!(0, 0, 0);
  };
  return { givesChunks: body.givesChunks, read: () => body.read().catch(fail), cancel: (reason) => body.cancel(reason) };
}

function gunzip(compressed: Source): Source {
  const trailer = new Trailer('gzip');
  const read: Source['read'] = async () => {
    const chunk = await compressed.read();
    if (chunk) trailer.noteInput(chunk);
    return chunk;
  };
  const output = toStream(() => ({ ...compressed, read }), EngineStream).pipeThrough(new EngineDecompression('gzip'));
  return trailer.check(streamSource(output), true); // the response to HEAD has no body
}

function entries(headers: HeaderList): [string, string][] {
  headers.sorted = undefined;
  return headers.entries().filter(([name]) => name !== 'host' && name !== 'content-length').map(([name, value]) => [name, encodeHeader(value)]);
}

function receivedFields(headers: unknown): Map<string, string> {
  const { values } = new Headers(headers)[state];
  values.forEach((value, name) => values.set(name, decodeHeader(value)));
  return values;
}

async function send({ method, url, headers, payload, signal, raw }: Outgoing): Promise<Incoming> {
  if (!raw && headers.values.get('accept-encoding')?.includes('gzip')) headers.values.set('accept-encoding', 'gzip');
  const response = await engineFetch(url, { method, headers: entries(headers), body: payload === null ? null : await readAll(payload) });
  const fields = receivedFields(response.headers);
  let source = response.body && streamSource(response.body);
  if (source && !raw && response.headers.get('content-encoding') === 'gzip' && response.status !== 206) {
    source = gunzip(source);
    fields.delete('content-encoding');
    fields.delete('content-length');
  }
  const body: Source | null = source && { ...source, read: () => unlessAborted(source.read(), signal) };
  return { status: response.status, statusText: response.statusText, headers: fields, body };
}

function unlessAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (!signal) return promise;
  return new Promise((resolve, reject) => {
    const abort = (): void => reject(signal.reason);
    if (signal.aborted) abort();
    signal.addEventListener('abort', abort);
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort));
  });
}
