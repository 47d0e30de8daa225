// The Intl classes that format numbers, and the toLocaleString methods of Number and BigInt.

import { host } from '../host.ts';
import { create, requireRange, resolvedOptions, textOptions, toNumber, toText, type Part } from './service.ts';

const digitSchema = {
  ...textOptions('localeMatcher', 'notation', 'roundingMode', 'roundingPriority', 'trailingZeroDisplay'),
  minimumIntegerDigits: toNumber,
  minimumFractionDigits: toNumber,
  maximumFractionDigits: toNumber,
  minimumSignificantDigits: toNumber,
  maximumSignificantDigits: toNumber,
  roundingIncrement: toNumber,
};

const numberSchema = {
  ...digitSchema,
  ...textOptions('numberingSystem', 'style', 'currency', 'currencyDisplay', 'currencySign', 'unit', 'unitDisplay', 'compactDisplay', 'signDisplay'),
  useGrouping(value: unknown): unknown {
    if (value === 'true' || value === 'false') return undefined; // ECMA-402 maps both strings to the default.
    return value === true ? 'always' : value || false;
  },
};

const pluralSchema = { ...digitSchema, type: toText };
const relativeSchema = textOptions('localeMatcher', 'numberingSystem', 'style', 'numeric');

/** Converts a value to a Number and returns it in decimal notation. */
function decimal(value: unknown): string {
  const number = toNumber(value);
  return Object.is(number, -0) ? '-0' : String(number);
}

/** Like decimal, but keeps all digits of a BigInt, a numeric string, or an object whose value is one of those. */
function exactDecimal(value: unknown): string {
  if (typeof value === 'object' && value !== null && !(Symbol.toPrimitive in value)) value = value.valueOf();
  if (typeof value === 'bigint') return String(value);
  if (typeof value !== 'string' || +value === 0 || !Number.isFinite(+value)) return decimal(value);
  return /[box]/i.test(value) ? String(BigInt(value)) : value.trim();
}

export class NumberFormat {
  readonly #spec: string;
  #format?: (value: unknown) => string;

  constructor(locales?: unknown, options?: unknown) {
    this.#spec = create('NumberFormat', numberSchema, locales, options);
  }

  get format(): (value: unknown) => string {
    return (this.#format ??= (value) => host('intl.number', this.#spec, false, exactDecimal(value)));
  }

  formatToParts(value: unknown): Part[] {
    return host('intl.number', this.#spec, true, exactDecimal(value));
  }

  formatRange(start: unknown, end: unknown): string {
    requireRange(start, end);
    return host('intl.number', this.#spec, false, exactDecimal(start), exactDecimal(end));
  }

  formatRangeToParts(start: unknown, end: unknown): Part[] {
    requireRange(start, end);
    return host('intl.number', this.#spec, true, exactDecimal(start), exactDecimal(end));
  }

  resolvedOptions(): object {
    return resolvedOptions(this.#spec);
  }
}

export class PluralRules {
  readonly #spec: string;

  constructor(locales?: unknown, options?: unknown) {
    this.#spec = create('PluralRules', pluralSchema, locales, options);
  }

  select(value: unknown): string {
    return host('intl.plural', this.#spec, decimal(value));
  }

  selectRange(start: unknown, end: unknown): string {
    requireRange(start, end);
    return host('intl.plural', this.#spec, decimal(start), decimal(end));
  }

  resolvedOptions(): object {
    return resolvedOptions(this.#spec);
  }
}

export class RelativeTimeFormat {
  readonly #spec: string;

  constructor(locales?: unknown, options?: unknown) {
    this.#spec = create('RelativeTimeFormat', relativeSchema, locales, options);
  }

  format(value: unknown, unit: unknown): string {
    return host('intl.relativeTime', this.#spec, false, decimal(value), toText(unit));
  }

  formatToParts(value: unknown, unit: unknown): Part[] {
    return host('intl.relativeTime', this.#spec, true, decimal(value), toText(unit));
  }

  resolvedOptions(): object {
    return resolvedOptions(this.#spec);
  }
}

export const numberMethods = {
  toLocaleString(this: number, locales?: unknown, options?: unknown): string {
    return new NumberFormat(locales, options).format(Number.prototype.valueOf.call(this));
  },
};

export const bigIntMethods = {
  toLocaleString(this: bigint, locales?: unknown, options?: unknown): string {
    return new NumberFormat(locales, options).format(BigInt.prototype.valueOf.call(this));
  },
};
