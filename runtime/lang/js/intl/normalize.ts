// String.prototype.normalize.

import { hasHost, host } from '../host.ts';
import { define, mapWellFormed, thisString } from './builtin.ts';

const forms = new Set(['NFC', 'NFD', 'NFKC', 'NFKD']);
const nonASCII = /[\u0080-\uffff]/;

function normalize(this: unknown, form: unknown = 'NFC'): string {
  const text = thisString(this);
  const name = `${form as string}`;
  if (forms.has(name) && !nonASCII.test(text)) return text;
  return mapWellFormed(text, (piece) => host('intl.normalize', name, piece));
}

if (hasHost) define(String.prototype, { normalize });
