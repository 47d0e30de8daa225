// node:string_decoder is the string_decoder package, extended to accept any view of bytes.
import { Buffer } from 'node:buffer';
import base from '../../modules/npm/string_decoder.js';

const { prototype } = base.StringDecoder;
const { write } = prototype;

prototype.write = function (chunk) {
  return typeof chunk === 'string' ? chunk : write.call(this, Buffer.from(chunk.buffer, chunk.byteOffset, chunk.byteLength));
};

export = base;
