// node:stream is the readable-stream package, which is the Node.js source without the conversions to and from web streams.
import '../web/streams.ts';
import { Buffer } from 'node:buffer';
import type { Duplex, DuplexOptions, Readable, Writable } from 'node:stream';
import Stream from '../../modules/npm/stream.js';

type Callback = (error?: Error | null) => void;

/** Returns the options of a Node.js stream that reads from and writes to web streams. */
function adapt({ readable, writable }: Partial<ReadableWritablePair>) {
  const reader = readable?.getReader();
  const writer = writable?.getWriter();
  return {
    read(this: Readable) {
      reader?.read().then(({ done, value }) => this.push(done ? null : value), (error) => this.destroy(error));
    },
    write: (chunk: unknown, _encoding: string, done: Callback) => void writer?.write(chunk).then(() => done(), done),
    final: (done: Callback) => void writer?.close().then(() => done(), done),
    destroy: (error: Error | null, done: Callback) => void Promise.allSettled([reader?.cancel(error), writer?.abort(error)]).then(() => done(error)),
  };
}

function readableToWeb(source: Readable, options?: { strategy?: QueuingStrategy }): ReadableStream {
  let canceled = false;
  const underlying: UnderlyingDefaultSource = {
    start(controller) {
      source.pause().on('data', (chunk) => {
        if (canceled) return;
        controller.enqueue(Buffer.isBuffer(chunk) && !source.readableObjectMode ? new Uint8Array(chunk) : chunk);
        if ((controller.desiredSize ?? 0) <= 0) source.pause();
      });
      Stream.finished(source, { writable: false }, (error) => {
        if (error) controller.error(error);
        else if (!canceled) controller.close();
      });
    },
    pull: () => void source.resume(),
    cancel(reason) {
      canceled = true;
      source.destroy(reason);
    },
  };
  return new ReadableStream(underlying, options?.strategy);
}

function writableToWeb(sink: Writable): WritableStream {
  const finished = Stream.promises.finished(sink, { readable: false });
  return new WritableStream({
    start: (controller) => void finished.catch((error) => controller.error(error)),
    write: (chunk) => (sink.write(chunk) ? undefined : Promise.race([finished, new Promise<void>((resume) => sink.once('drain', resume))])),
    close() {
      sink.end();
      return finished;
    },
    abort: (reason) => void sink.destroy(reason),
  });
}

Object.assign(Stream.Readable, {
  fromWeb: (readable: ReadableStream, options?: object) => new Stream.Readable({ ...options, ...adapt({ readable }) }),
  toWeb: readableToWeb,
});
Object.assign(Stream.Writable, {
  fromWeb: (writable: WritableStream, options?: object) => new Stream.Writable({ ...options, ...adapt({ writable }) }),
  toWeb: writableToWeb,
});
Object.assign(Stream.Duplex, {
  fromWeb: (pair: ReadableWritablePair, options?: DuplexOptions) => new Stream.Duplex({ allowHalfOpen: false, ...options, ...adapt(pair) }),
  toWeb: (duplex: Duplex) => ({ readable: readableToWeb(duplex), writable: writableToWeb(duplex) }),
});

export = Stream;
