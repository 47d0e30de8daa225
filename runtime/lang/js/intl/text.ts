// Intl.ListFormat, Intl.DisplayNames and Intl.Segmenter.

import { host } from '../host.ts';
import { create, resolvedOptions, textOptions, toNumber, toText, type Part } from './service.ts';

function encodeList(list: Iterable<unknown> = []): string {
  const items = [...list];
  if (items.some((item) => typeof item !== 'string')) throw new TypeError('Intl.ListFormat requires a list of strings');
  return JSON.stringify(items);
}

export class ListFormat {
  readonly #spec: string;

  constructor(locales?: unknown, options?: unknown) {
    this.#spec = create('ListFormat', textOptions('localeMatcher', 'type', 'style'), locales, options);
  }

  format(list?: Iterable<unknown>): string {
    return host('intl.list', this.#spec, false, encodeList(list));
  }

  formatToParts(list?: Iterable<unknown>): Part[] {
    return host('intl.list', this.#spec, true, encodeList(list));
  }

  resolvedOptions(): object {
    return resolvedOptions(this.#spec);
  }
}

export class DisplayNames {
  readonly #spec: string;

  constructor(locales: unknown, options: unknown) {
    this.#spec = create('DisplayNames', textOptions('localeMatcher', 'style', 'type', 'fallback', 'languageDisplay'), locales, options);
  }

  of(code: unknown): string | undefined {
    return host<string>('intl.displayName', this.#spec, toText(code)) || undefined;
  }

  resolvedOptions(): object {
    return resolvedOptions(this.#spec);
  }
}

interface Segmentation {
  ends: number[];
  wordLike?: boolean[];
  needsDictionary: boolean;
}

export class Segmenter {
  readonly #spec: string;

  constructor(locales?: unknown, options?: unknown) {
    this.#spec = create('Segmenter', textOptions('localeMatcher', 'granularity'), locales, options);
  }

  segment(text: unknown): Segments {
    const input = toText(text);
    const result = host<Segmentation>('intl.segment', this.#spec, input);
    if (result.needsDictionary) {
      throw new RangeError('Intl.Segmenter has no dictionary for the words of Chinese, Japanese, Thai, Lao, Khmer or Burmese: use the granularity "grapheme", or set runtime = "v8" in perigee.toml');
    }
    return new Segments(input, result);
  }

  resolvedOptions(): object {
    return resolvedOptions(this.#spec);
  }
}

class Segments {
  readonly #input: string;
  readonly #result: Segmentation;

  constructor(input: string, result: Segmentation) {
    this.#input = input;
    this.#result = result;
  }

  containing(index?: unknown): Intl.SegmentData | undefined {
    const position = Math.trunc(toNumber(index)) || 0;
    if (position < 0 || position >= this.#input.length) return undefined;
    const { ends } = this.#result;
    let low = 0;
    for (let high = ends.length - 1; low < high; ) {
      const middle = (low + high) >> 1;
      if (ends[middle] > position) high = middle;
      else low = middle + 1;
    }
    return this.#at(low);
  }

  *[Symbol.iterator](): Iterator<Intl.SegmentData> {
    for (let i = 0; i < this.#result.ends.length; i++) yield this.#at(i);
  }

  #at(i: number): Intl.SegmentData {
    const { ends, wordLike } = this.#result;
    const index = i === 0 ? 0 : ends[i - 1];
    const data: Intl.SegmentData = { segment: this.#input.slice(index, ends[i]), index, input: this.#input };
    if (wordLike) data.isWordLike = wordLike[i];
    return data;
  }
}
