import assert from 'node:assert/strict';
import path from 'node:path';
import punycode from 'node:punycode';
import querystring from 'node:querystring';
import * as url from 'node:url';
import util from 'node:util';
import { outcomes } from './outcome.js';

class Point {
  x = 1;
}
const values = () => [new Map([[1, 2]]), new Set('a'), new Date(0), /a/g, new Point(), Uint8Array.of(1), Buffer.from('a'), Object(1), 1n, null, [{ a: { b: { c: 1 } } }]];

export default {
  inspect: () => [...values(), { [util.inspect.custom]: () => 'custom' }].map((value) => util.inspect(value)),
  format: () => util.format('%s %d %i %j %O %%', 'a', '1.5', 2.5, { a: 1 }, [1], 'rest'),
  types: () => ['isMap', 'isDate', 'isRegExp', 'isUint8Array', 'isTypedArray', 'isBoxedPrimitive'].map((name) => values().map(util.types[name])),
  isDeepStrictEqual: () => values().map((a) => values().findIndex((b) => util.isDeepStrictEqual(a, b))),
  promisify: () =>
    outcomes(
      () => util.promisify((a, done) => done(null, a))(1),
      () => util.promisify(setTimeout)(1, 'late'),
      util.promisify(util.callbackify(() => Promise.reject(null))),
      () => util.promisify(1),
    ),
  assert: () => outcomes(() => assert.deepEqual([1], [1]), () => assert.deepEqual([1], ['1']), () => assert.match('a', /b/), () => assert.rejects(async () => assert(0))),
  'url.parse': () => ['http://u:p@Exämple.com:81/a b?c=1&c=2#d', '/a?b', '//a/b', 'mailto:a@b'].map((text) => Object.entries(url.parse(text, true)).sort(([a], [b]) => (a < b ? -1 : 1))),
  'url.format': () => [url.format({ protocol: 'https', host: 'a', query: { b: [1, 'é'] } }), url.format(new url.URL('http://u@a/#b'), { auth: false }), url.resolve('/a/b', '../c')],
  'file URLs': () => [url.fileURLToPath('file:///a%20b'), url.pathToFileURL('/a b/#c').href],
  domains: () => [url.domainToASCII('BÜCHER.de'), url.domainToUnicode('xn--bcher-kva.de'), punycode.encode('ü')],
  querystring: () => [querystring.parse('a=100%&b=1&b=%C3%A9+x&__proto__=1'), querystring.stringify({ a: [1, 2], b: 'é &' })],
  path: () => [path.join('/a', '../b', 'c\\d'), path.relative('/a/b', '/a/c'), path.parse('/a/b.tar.gz'), path.posix.sep, path.win32.sep],
};

export const unsupported = {
  parseArgs: [() => util.parseArgs({}), /util.parseArgs is not supported/],
  'path.win32': [() => path.win32.join('a'), /path.win32.join is not supported/],
};
