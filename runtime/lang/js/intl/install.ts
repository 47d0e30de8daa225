// Installs Intl and replaces the engine's locale-sensitive methods, which ignore their arguments.

import { hasHost, host } from '../host.ts';
import { define } from './builtin.ts';
import { Collator, stringMethods } from './collator.ts';
import { DateTimeFormat, dateMethods } from './date.ts';
import { IntlLocale } from './locale.ts';
import { NumberFormat, PluralRules, RelativeTimeFormat, bigIntMethods, numberMethods } from './number.ts';
import { specify, textOptions, toText } from './service.ts';
import { DisplayNames, ListFormat, Segmenter } from './text.ts';

type Constructor = new (locales: unknown, options: unknown) => object;

/** Lets a class be called without `new`, as ECMA-402 allows for its three oldest classes. */
function callable(Class: Constructor): object & { prototype: object } {
  function construct(locales?: unknown, options?: unknown): object {
    return Reflect.construct(Class, [locales, options], new.target ?? construct);
  }
  construct.prototype = Class.prototype;
  define(Class.prototype, { constructor: construct });
  return construct;
}

function createIntl(): object {
  const classes = {
    Collator: callable(Collator),
    DateTimeFormat: callable(DateTimeFormat),
    NumberFormat: callable(NumberFormat),
    DisplayNames, ListFormat, Locale: IntlLocale, PluralRules, RelativeTimeFormat, Segmenter,
  };
  for (const [name, Class] of Object.entries(classes)) {
    Object.defineProperty(Class, 'name', { value: name });
    Object.defineProperty(Class.prototype, Symbol.toStringTag, { value: `Intl.${name}`, configurable: true });
    if (Class === IntlLocale) continue;
    define(Class, {
      supportedLocalesOf: (locales: unknown, options?: unknown): string[] =>
        host('intl.supportedLocales', specify(name, textOptions('localeMatcher'), locales, options)),
    });
  }
  const namespace = Object.defineProperty({}, Symbol.toStringTag, { value: 'Intl', configurable: true });
  define(namespace, {
    ...classes,
    getCanonicalLocales: (locales: unknown): string[] => host('intl.canonicalize', specify('Locale', {}, locales)),
    supportedValuesOf: (key: unknown): string[] => host('intl.supportedValues', toText(key)),
  });
  return namespace;
}

type Element = { toLocaleString(locales: unknown, options: unknown): string } | null | undefined;

const arrayMethods = {
  toLocaleString(this: ArrayLike<Element>, locales?: unknown, options?: unknown): string {
    return Array.from(this, (element) => element?.toLocaleString(locales, options)).join();
  },
};

/** Without host services, the engine's methods still serve calls that pass no locale and no options. */
function withEngineFallback(prototype: object, methods: object): object {
  return Object.fromEntries(Object.entries(methods).map(([name, method]) => {
    const original = Reflect.get(prototype, name);
    return [name, function (this: unknown, ...args: unknown[]): unknown {
      const plain = args.slice(original.length).every((arg) => arg === undefined);
      return Reflect.apply(plain ? original : method, this, args);
    }];
  }));
}

const replacements: [object, object][] = [
  [Date.prototype, dateMethods],
  [Number.prototype, numberMethods],
  [BigInt.prototype, bigIntMethods],
  [String.prototype, stringMethods],
  [Array.prototype, arrayMethods],
  [Object.getPrototypeOf(Uint8Array.prototype), arrayMethods],
];

for (const [prototype, methods] of replacements) define(prototype, hasHost ? methods : withEngineFallback(prototype, methods));
if (hasHost) define(globalThis, { Intl: createIntl() });
