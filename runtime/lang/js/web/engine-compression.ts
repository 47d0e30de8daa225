// Connects the engine's compression streams to the standard streams. They serve components made by `perigee build`,
// which have no host services.
import './streams.ts';
import { hasHost, isBytes } from '../host.ts';
import { defineInterfaces } from './define.ts';
import { streamSource, toStream } from './source.ts';
import { Trailer } from './trailer.ts';

function adapt(EngineCodec: typeof CompressionStream) {
  const decompresses = EngineCodec === DecompressionStream;
  return class {
    readonly readable: ReadableStream;
    readonly writable: WritableStream;

    constructor(format: CompressionFormat) {
      const codec = new EngineCodec(format);
      const writer = codec.writable.getWriter();
      const trailer = decompresses && (format === 'gzip' || format === 'deflate') ? new Trailer(format) : undefined;
      const write = (chunk: BufferSource): Promise<void> => {
        if (isBytes(chunk)) trailer?.noteInput(chunk);
        return writer.write(chunk);
      };
      this.readable = toStream(() => (trailer ? trailer.check(streamSource(codec.readable), false) : streamSource(codec.readable)));
      this.writable = new WritableStream({ write, close: () => writer.close(), abort: (reason) => writer.abort(reason) });
    }
  };
}

if (!hasHost) defineInterfaces({ CompressionStream: adapt(CompressionStream), DecompressionStream: adapt(DecompressionStream) });
