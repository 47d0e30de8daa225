// Intl.Locale.

import { host } from '../host.ts';
import { define } from './builtin.ts';
import { localeTags, specify, textOptions } from './service.ts';

const schema = {
  ...textOptions('language', 'script', 'region', 'variants', 'calendar', 'collation', 'firstDayOfWeek', 'hourCycle', 'caseFirst', 'numberingSystem'),
  numeric: Boolean,
};

/** These are available both as a property, such as weekInfo, and through a method, such as getWeekInfo. */
const infoNames = ['calendars', 'collations', 'hourCycles', 'numberingSystems', 'textInfo', 'timeZones', 'weekInfo'];

export class IntlLocale {
  readonly #info: Record<string, unknown> & { tag: string };

  constructor(tag: unknown, options?: unknown) {
    this.#info = host('intl.locale', specify('Locale', schema, [tag], options));
    localeTags.set(this, this.#info.tag);
  }

  maximize(): IntlLocale {
    return new IntlLocale(this.#info.maximal);
  }

  minimize(): IntlLocale {
    return new IntlLocale(this.#info.minimal);
  }

  toString(): string {
    return this.#info.tag;
  }

  static {
    for (const name of ['baseName', ...Object.keys(schema), ...infoNames]) {
      const get = function (this: IntlLocale): unknown {
        const value = this.#info[name];
        if (typeof value === 'object') return structuredClone(value);
        return value === '' ? undefined : value;
      };
      Object.defineProperty(this.prototype, name, { get, configurable: true });
      if (infoNames.includes(name)) define(this.prototype, { [`get${name[0].toUpperCase()}${name.slice(1)}`]: get });
    }
  }
}
