// Intl.DateTimeFormat and the toLocale*String methods of Date.

import { host } from '../host.ts';
import { create, requireRange, resolvedOptions, textOptions, toNumber, type Part } from './service.ts';

const schema = {
  ...textOptions('localeMatcher', 'calendar', 'numberingSystem', 'hourCycle', 'timeZone', 'formatMatcher', 'dateStyle', 'timeStyle'),
  ...textOptions('weekday', 'era', 'year', 'month', 'day', 'dayPeriod', 'hour', 'minute', 'second', 'timeZoneName'),
  hour12: Boolean,
  fractionalSecondDigits: toNumber,
};

const timeOf = (date: unknown): number => (date === undefined ? Date.now() : toNumber(date));

export class DateTimeFormat {
  readonly #spec: string;
  #format?: (date?: unknown) => string;

  constructor(locales?: unknown, options?: unknown) {
    this.#spec = create('DateTimeFormat', schema, locales, options);
  }

  get format(): (date?: unknown) => string {
    return (this.#format ??= (date) => host('intl.date', this.#spec, false, timeOf(date)));
  }

  formatToParts(date?: unknown): Part[] {
    return host('intl.date', this.#spec, true, timeOf(date));
  }

  formatRange(start: unknown, end: unknown): string {
    requireRange(start, end);
    return host('intl.date', this.#spec, false, toNumber(start), toNumber(end));
  }

  formatRangeToParts(start: unknown, end: unknown): Part[] {
    requireRange(start, end);
    return host('intl.date', this.#spec, true, toNumber(start), toNumber(end));
  }

  resolvedOptions(): object {
    return resolvedOptions(this.#spec);
  }
}

function formatDate(date: Date, method: string, locales: unknown, options: unknown): string {
  const time = Date.prototype.getTime.call(date);
  if (Number.isNaN(time)) return 'Invalid Date';
  return host('intl.date', create('DateTimeFormat', schema, locales, options, method), false, time);
}

export const dateMethods = {
  toLocaleString(this: Date, locales?: unknown, options?: unknown): string {
    return formatDate(this, 'toLocaleString', locales, options);
  },
  toLocaleDateString(this: Date, locales?: unknown, options?: unknown): string {
    return formatDate(this, 'toLocaleDateString', locales, options);
  },
  toLocaleTimeString(this: Date, locales?: unknown, options?: unknown): string {
    return formatDate(this, 'toLocaleTimeString', locales, options);
  },
};
