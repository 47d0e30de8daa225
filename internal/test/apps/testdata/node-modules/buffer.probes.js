import buffer, { isAscii, isUtf8 } from 'node:buffer';
import { StringDecoder } from 'node:string_decoder';

const encodings = ['utf8', 'UTF-8', 'hex', 'base64', 'base64url', 'BASE64URL', 'latin1', 'ascii', 'utf16le'];

export default {
  global: () => [typeof globalThis.Buffer, Buffer === buffer.Buffer, Buffer.isBuffer(Buffer.from('ab').subarray(1))],
  encode: () => encodings.map((e) => Buffer.from([0xef, 0xbb, 0xbf, 251, 255, 0xe2, 0x82, 65]).toString(e)),
  decode: () => encodings.map((e) => ['', 'abcd', '-_8', '+/8=', 'YQ==YQ==', 'a b\nc', '61zz'].map((text) => [...Buffer.from(text, e)])),
  ranges: () => [[1], [-1, 2], [3, 1], [9], [1.5, 99]].map((range) => Buffer.from('hello').toString('utf8', ...range)),
  lengths: () => [Buffer.byteLength('é🌍\ud800'), Buffer.byteLength('-_8', 'base64url'), Buffer.isEncoding('base64url'), Buffer.isEncoding('x')],
  write: () =>
    [['a€€'], ['€', 3], ['abc', 1, 2], ['-_8', 'base64url'], ['ff00', 2, 'hex'], ['é', 1, undefined, 'latin1']].map((args) => {
      const target = Buffer.alloc(5);
      return [target.write(...args), ...target];
    }),
  'Uint8Array arguments'() {
    const bytes = Uint8Array.of(98, 0);
    return [Buffer.from('abc').copy(bytes, 1, 2), Buffer.from('bc').equals(bytes), Buffer.from('abc').indexOf(bytes), Buffer.concat([bytes, bytes], 3)];
  },
  search() {
    const text = Buffer.from(`-${'a'.repeat(20000)}`).subarray(1);
    const found = [0, 254, 255, 256, 767, 16127, 19997].map((at) => {
      const copy = Buffer.from(text);
      copy.write('é<', at);
      return [copy.indexOf('é<'), copy.indexOf(Buffer.from('é<'), at + 1), copy.indexOf(Uint8Array.of(0xa9, 0x3c), -20000), copy.includes('<', at - 20000)];
    });
    return [found, text.indexOf('-a'), text.indexOf('aa', -2), text.indexOf('aa', 30000), text.indexOf('aa', -30000), text.indexOf('', 3), text.indexOf('6161', 'hex'), text.indexOf(97, 5)];
  },
  'newer methods': () => [String(Buffer.alloc(8, 1).readBigUint64BE()), Buffer.copyBytesFrom(Uint16Array.of(1, 2, 3), 1, 1), Buffer.from('abc').latin1Slice(1, 2)],
  validation: () => [[65], [0xc3, 0xa9], [0xc3]].map((bytes) => [isUtf8(Buffer.from(bytes)), isAscii(Buffer.from(bytes))]),
  StringDecoder() {
    const decoder = new StringDecoder();
    return [decoder.write(Uint8Array.of(65, 0xe2)), decoder.write(Buffer.from([0x82, 0xac, 0xe2])), decoder.end()];
  },
};
