// The named exports of node:zlib.
import { host } from '../../host.ts';
import { toBytes, withCallback } from '../internal/bytes.ts';
import { ZlibStream, processAll, type Options } from './stream.ts';

export { codes, constants } from './constants.ts';

export const crc32 = (data: unknown, value = 0): number => host('codec.crc32', toBytes(data, 'data'), value);

/** Returns the stream class of a format, its factory, and the synchronous and asynchronous functions. */
function variants(format: string, compress: boolean) {
  class Stream extends ZlibStream {
    constructor(options?: Options | null) {
      super({ format, compress }, options ?? {});
    }
  }
  const sync = (data: unknown, options?: Options | null) => processAll({ format, compress }, data, options ?? {});
  return [Stream, (options?: Options) => new Stream(options), sync, withCallback(sync)] as const;
}

export const [Gzip, createGzip, gzipSync, gzip] = variants('gzip', true);
export const [Gunzip, createGunzip, gunzipSync, gunzip] = variants('gzip', false);
export const [Deflate, createDeflate, deflateSync, deflate] = variants('deflate', true);
export const [Inflate, createInflate, inflateSync, inflate] = variants('deflate', false);
export const [DeflateRaw, createDeflateRaw, deflateRawSync, deflateRaw] = variants('deflate-raw', true);
export const [InflateRaw, createInflateRaw, inflateRawSync, inflateRaw] = variants('deflate-raw', false);
export const [Unzip, createUnzip, unzipSync, unzip] = variants('unzip', false);
export const [BrotliCompress, createBrotliCompress, brotliCompressSync, brotliCompress] = variants('brotli', true);
export const [BrotliDecompress, createBrotliDecompress, brotliDecompressSync, brotliDecompress] = variants('brotli', false);
export const [ZstdCompress, createZstdCompress, zstdCompressSync, zstdCompress] = variants('zstd', true);
export const [ZstdDecompress, createZstdDecompress, zstdDecompressSync, zstdDecompress] = variants('zstd', false);
