// Intl.Collator and the locale-sensitive methods of String.

import { host } from '../host.ts';
import { mapWellFormed, thisString } from './builtin.ts';
import { create, resolvedOptions, specify, textOptions, toText } from './service.ts';

const schema = { ...textOptions('usage', 'localeMatcher', 'collation', 'caseFirst', 'sensitivity'), numeric: Boolean, ignorePunctuation: Boolean };

// A sort compares each string many times, so its sort key is fetched once and cached.
const maxCachedBytes = 4 << 20;
const entryOverhead = 64;
const keysBySpec = new Map<string, Map<string, string>>();
let cachedBytes = 0;

function compare(spec: string, a: string, b: string): number {
  if (a === b) return 0;
  let keys = keysBySpec.get(spec);
  if (!keys) keysBySpec.set(spec, (keys = new Map()));
  const keyA = keys.get(a) ?? fetchKey(spec, keys, a);
  const keyB = keys.get(b) ?? fetchKey(spec, keys, b);
  return keyA < keyB ? -1 : +(keyA > keyB);
}

function fetchKey(spec: string, keys: Map<string, string>, text: string): string {
  const key = host<string>('intl.sortKey', spec, text);
  keys.set(text, key);
  cachedBytes += text.length + key.length + entryOverhead;
  if (cachedBytes > maxCachedBytes) {
    keysBySpec.clear();
    cachedBytes = 0;
  }
  return key;
}

export class Collator {
  readonly #spec: string;
  #compare?: (a: unknown, b: unknown) => number;

  constructor(locales?: unknown, options?: unknown) {
    this.#spec = create('Collator', schema, locales, options);
  }

  get compare(): (a: unknown, b: unknown) => number {
    return (this.#compare ??= (a, b) => compare(this.#spec, toText(a), toText(b)));
  }

  resolvedOptions(): object {
    return resolvedOptions(this.#spec);
  }
}

const noOptions = {};
let previous: { locales: unknown; options: Intl.CollatorOptions; spec: string } | undefined;

/** A sort passes equal arguments to each localeCompare call, so the previous specification can usually be reused. */
function specFor(locales: unknown, given: unknown = noOptions): string {
  const { usage, localeMatcher, collation, caseFirst, sensitivity, numeric, ignorePunctuation } = given as Intl.CollatorOptions;
  if (previous && previous.locales === locales && typeof locales !== 'object') {
    const old = previous.options;
    const same = usage === old.usage && localeMatcher === old.localeMatcher && collation === old.collation && caseFirst === old.caseFirst &&
      sensitivity === old.sensitivity && numeric === old.numeric && ignorePunctuation === old.ignorePunctuation;
    if (same) return previous.spec;
  }
  const options = { usage, localeMatcher, collation, caseFirst, sensitivity, numeric, ignorePunctuation };
  previous = { locales, options, spec: create('Collator', schema, locales, options) };
  return previous.spec;
}

function changeCase(text: string, locales: unknown, toUpper: boolean): string {
  if (locales === undefined) return toUpper ? text.toUpperCase() : text.toLowerCase();
  const spec = specify('Locale', {}, locales);
  return mapWellFormed(text, (piece) => host('intl.changeCase', spec, toUpper, piece));
}

export const stringMethods = {
  localeCompare(this: unknown, other: unknown, locales?: unknown, options?: unknown): number {
    return compare(specFor(locales, options), thisString(this), toText(other));
  },
  toLocaleLowerCase(this: unknown, locales?: unknown): string {
    return changeCase(thisString(this), locales, false);
  },
  toLocaleUpperCase(this: unknown, locales?: unknown): string {
    return changeCase(thisString(this), locales, true);
  },
};
