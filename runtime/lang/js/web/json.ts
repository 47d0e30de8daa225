// The engine's JSON.stringify reserves up to 96 bytes for each character of a long string. One string of 1.4 million
// characters, which is a database row or a file of 1 MB in Base64, would exceed the default memory limit.
import { define } from './define.ts';

type Replacer = (this: unknown, key: string, value: unknown) => unknown;

const pieceLength = 1 << 16;
const engineStringify = JSON.stringify as (value: unknown, replacer?: unknown, space?: string | number) => string;

function quoteInPieces(text: string): string {
  let quoted = '"';
  for (let start = 0, end; start < text.length; start = end) {
    end = start + pieceLength;
    if (text.codePointAt(end - 1)! > 0xffff) end++; // half of a surrogate pair would be escaped
    quoted += engineStringify(text.slice(start, end)).slice(1, -1);
  }
  return `${quoted}"`;
}

/** Has the engine write a marker in place of each long string. */
function stringifyInPieces(value: unknown, replacer: Replacer | undefined, space?: string | number): string {
  const marker = `${Math.random()}${Math.random()}${Math.random()}`; // The deploy refuses top-level code that draws random bytes.
  const long: string[] = [];
  const outline = engineStringify(value, function (this: unknown, key: string, item: unknown) {
    if (replacer) item = replacer.call(this, key, item);
    if (typeof item !== 'string' || item.length <= pieceLength) return item;
    long.push(item);
    return marker;
  }, space);
  return outline.split(`"${marker}"`).reduce((json, part, i) => json + quoteInPieces(long[i - 1]) + part);
}

define(JSON, {
  stringify(value: unknown, replacer?: unknown, space?: string | number): string {
    try {
      return engineStringify(value, replacer, space);
    } catch (error) {
      if (error !== 'out of memory' || Array.isArray(replacer)) throw error;
      return stringifyInPieces(value, typeof replacer === 'function' ? (replacer as Replacer) : undefined, space);
    }
  },
});
