// Response streaming for Lambda handlers.
//perigee:provides streamifyResponse
import '../runtime/linger.ts';
import { Writable } from 'node:stream';
import { waitUntil } from '../runtime/background.ts';
import { createResponse } from './bytes.ts';

interface Prelude {
  statusCode?: number;
  headers?: Record<string, string>;
  cookies?: string[];
}

type Done = (error?: Error | null) => void;

/** Sends the response's head with the first write. As on Lambda, writes still succeed after the client has left. */
class ResponseStream extends Writable {
  prelude: Prelude = {};
  #contentType = 'application/octet-stream';
  #writer?: WritableStreamDefaultWriter<Uint8Array>;

  constructor(private readonly respond: (response: Response) => void) {
    super();
  }

  setContentType(type: string): void {
    this.#contentType = type;
  }

  override _write(chunk: Uint8Array, _encoding: string, done: Done): void {
    this.#open().write(chunk).then(() => done(), () => done());
  }

  override _final(done: Done): void {
    this.#open().close().then(() => done(), () => done());
  }

  override _destroy(error: Error | null, done: Done): void {
    if (error) void this.#writer?.abort(error);
    done(error);
  }

  #open(): WritableStreamDefaultWriter<Uint8Array> {
    if (this.#writer) return this.#writer;
    const { readable, writable } = new TransformStream();
    const headers = new Headers(this.prelude.headers);
    if (!headers.has('content-type')) headers.set('content-type', this.#contentType);
    for (const cookie of this.prelude.cookies ?? []) headers.append('set-cookie', cookie);
    this.respond(createResponse(readable, { status: this.prelude.statusCode ?? 200, headers }));
    return (this.#writer = writable.getWriter());
  }
}

const awslambda = {
  HttpResponseStream: { from: (stream: ResponseStream, prelude: Prelude) => Object.assign(stream, { prelude }) },
  streamifyResponse: (handler: (event: unknown, stream: ResponseStream, context: object) => unknown) => (event: unknown, lambdaContext: object) =>
    new Promise<Response>((resolve, reject) => {
      const stream = new ResponseStream(resolve).on('error', reject);
      waitUntil(Promise.resolve(handler(event, stream, lambdaContext)).catch((error) => {
        stream.destroy(error);
        throw error;
      }));
    }),
};

Object.assign(globalThis, { awslambda });
