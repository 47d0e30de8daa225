import buffer, { isAscii, isUtf8 } from 'node:buffer';
import { StringDecoder } from 'node:string_decoder';

const encodings = ['utf8', 'UTF-8', 'hex', 'base64', 'base64url', 'BASE64URL', 'latin1', 'ascii', 'utf16le'];

const outcome = (run) => {
  try {
    return run();
  } catch (error) {
    return error.name;
  }
};

/** Has every value of a byte, and does not begin at the start of its memory. */
const sample = (length) => Buffer.from(Array.from({ length: length + 1 }, (_, i) => (i * 167 + (i >> 8)) & 255)).subarray(1);

// Short and long arguments take different ways.
const lengths = [0, 7, 24, 25, 300];
const texts = ['a', 'é\x80', '\ufeff李😀', 'a\ud800', '0aF', '-_8A', 'QUJD'].flatMap((piece) => [piece, piece.repeat(27)]);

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
  'long texts': () => lengths.map((n) => [...encodings, 'binary', 'UCS-2'].map((e) => escape(sample(n).toString(e)))),
  'long sources': () => texts.map((text) => ['latin1', 'ascii', 'binary', 'ucs2'].map((e) => [Buffer.from(text, e).toString('hex'), Buffer.byteLength(text, e)])),
  'long codes': () => texts.slice(8).map((text) => ['hex', 'base64', 'base64url'].map((e) => Buffer.from(text, e).toString('hex'))),
  'large round trips': () => ['latin1', 'utf16le'].map((e) => {
    const text = (e === 'latin1' ? 'aé\0ÿ' : '\ufeffaé李😀').repeat(40000);
    return Buffer.from(text, e).toString(e) === text;
  }),
  'long writes': () => ['latin1', 'utf16le', 'hex', 'base64'].map((e) => [[0], [3], [3, 9], [3, 0], [40], [41], [-1]].map((range) => outcome(() => {
    const target = Buffer.alloc(40);
    return [target.write('0aFe'.repeat(9), ...range, e), target.toString('hex')];
  }))),
  fill: () => [[300], [-1, 2], [7, 3, 9], [7, 9, 3], [7, -1], [7, 0, 41], ['é李'], ['é李', 5], ['é', 'latin1'], ['ab', 3, 'utf16le'], ['ff01', 1, 30, 'hex'], ['x'.repeat(50) + 'y', 2],
    ['zz', 'hex'], ['a', 'nothing'], [Uint8Array.of(1, 2, 3), 1], [true], ['ab', 4, 4]].map((args) => outcome(() => sample(40).fill(...args).toString('hex'))),
  alloc: () => [Buffer.alloc(70001, 'abc').subarray(-4), Buffer.alloc(5, 'YWI', 'base64url'), Buffer.from([257, -1, '3', 1.9, null])],
  compare() {
    const a = sample(70000);
    const changed = [0, 23, 24, 32023, 32024, 69999].map((at) => {
      const b = Buffer.from(a);
      b[at] ^= 0x80;
      return [a.compare(b), Buffer.compare(b, new Uint8Array(a)), a.equals(b), a.compare(b, 0, at, 0, at), a.compare(b, at + 1, undefined, at + 1)];
    });
    const others = [[a.subarray(0, -1)], [Buffer.from(a)], [a, 1], [a, 5, 2], [a, 0, 70001], ['a'], []].map((args) => outcome(() => a.compare(...args)));
    return [changed, others, outcome(() => Buffer.compare(a, 'a'))];
  },
  'search in both directions'() {
    const text = Buffer.alloc(70000, 'a');
    const found = [0, 510, 511, 512, 4607, 37375, 65390, 69486, 69487, 69998].map((at) => {
      const copy = Buffer.from(text);
      copy.write('\x81ÿ', at, 'latin1');
      return [undefined, at - 1, at, at + 1].flatMap((from) => [copy.indexOf('81ff', from, 'hex'), copy.lastIndexOf('\x81ÿ', from, 'latin1')]);
    });
    const edges = [undefined, null, 1.5, -2, -9, 9, NaN, 'latin1'].map((from) => ['', 'ab', 'ababa'].flatMap((needle) => [Buffer.from('abab').indexOf(needle, from), Buffer.from('abab').lastIndexOf(needle, from)]));
    return [found, edges, sample(70000).indexOf(sample(70000).subarray(60000)), Buffer.from('\u6100a', 'utf16le').lastIndexOf('\u6100', 'utf16le')];
  },
  'search in UTF-16, and with an encoding in place of the offset'() {
    const wide = Buffer.from('abab', 'utf16le');
    return [['b', 'utf16le'], ['ab', 'ucs2'], [97, 'latin1'], ['\u6200', 'utf16le'], ['a', 2, 'utf16le'], ['b', -4, 'utf16le'], ['', 'utf16le'], [Buffer.from('b\0'), 'utf16le']]
      .flatMap((args) => [wide.indexOf(...args), wide.lastIndexOf(...args)]);
  },
  swap: () => [8, 64, 66].map((n) => ['swap16', 'swap32', 'swap64'].map((name) => outcome(() => sample(n)[name]().toString('hex')))),
  'newer methods': () => [String(Buffer.alloc(8, 1).readBigUint64BE()), Buffer.copyBytesFrom(Uint16Array.of(1, 2, 3), 1, 1), Buffer.from('abc').latin1Slice(1, 2)],
  validation: () => [[], [65], [0xc3, 0xa9], [0xc3], [0xef, 0xbb, 0xbf]].map((bytes) => [isUtf8(Buffer.from(bytes)), isAscii(Buffer.from(bytes))]),
  StringDecoder() {
    const decoder = new StringDecoder();
    return [decoder.write(Uint8Array.of(65, 0xe2)), decoder.write(Buffer.from([0x82, 0xac, 0xe2])), decoder.end()];
  },
};
