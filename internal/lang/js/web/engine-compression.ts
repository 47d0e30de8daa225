// Connects the engine's compression streams to the standard streams. They serve components made by `perigee build`,
// which have no host services.
import './streams.ts';
import { hasHost } from '../host.ts';
import { defineInterfaces } from './define.ts';
import { streamSource, toStream } from './source.ts';

function adapt(EngineCodec: typeof CompressionStream) {
  return class {
    readonly readable: ReadableStream;
    readonly writable: WritableStream;

    constructor(format: CompressionFormat) {
      const codec = new EngineCodec(format);
      const writer = codec.writable.getWriter();
      this.readable = toStream(() => streamSource(codec.readable));
      this.writable = new WritableStream({ write: (chunk) => writer.write(chunk), close: () => writer.close(), abort: (reason) => writer.abort(reason) });
    }
  };
}

if (!hasHost) defineInterfaces({ CompressionStream: adapt(CompressionStream), DecompressionStream: adapt(DecompressionStream) });
