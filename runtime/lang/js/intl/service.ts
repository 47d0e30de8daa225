// Code that all Intl classes share. The classes only convert JavaScript values: the host (runtime/host/intl) validates the
// options, negotiates the locale and formats.

import { host } from '../host.ts';

/** The options of a class, each with the function that converts its value. */
export type Schema = Record<string, (value: unknown) => unknown>;

export interface Part {
  type: string;
  value: string;
  unit?: string;
  source?: string;
}

/** Like String(), but throws for a Symbol. */
export const toText = (value: unknown): string => `${value as string}`;

/** Like Number(), but throws for a BigInt. */
export const toNumber = (value: unknown): number => +(value as number);

export function textOptions(...names: string[]): Schema {
  return Object.fromEntries(names.map((name) => [name, toText]));
}

/** The tags of all Intl.Locale objects. */
export const localeTags = new WeakMap<object, string>();

export function tagOf(locale: unknown): string {
  if (typeof locale === 'string') return locale;
  if (Object(locale) !== locale) throw new TypeError('Language ID should be string or object.');
  return localeTags.get(locale as object) ?? toText(locale);
}

function localeList(locales: unknown): string[] {
  if (locales === undefined) return [];
  if (typeof locales === 'string' || localeTags.has(locales as object)) return [tagOf(locales)];
  const tags: string[] = [];
  Array.prototype.forEach.call(locales, (locale) => tags.push(tagOf(locale)));
  return tags;
}

/** Returns the specification of an Intl object, which identifies it in host calls. */
export function specify(service: string, schema: Schema, locales: unknown, options?: unknown, method?: string): string {
  const tags = localeList(locales);
  const values: Record<string, string> = {};
  if (options === null) throw new TypeError(`The options of Intl.${service} must not be null`);
  if (options !== undefined) {
    for (const name in schema) {
      let value = (options as Record<string, unknown>)[name];
      if (value !== undefined) value = schema[name](value);
      if (value !== undefined) values[name] = toText(value);
    }
  }
  return JSON.stringify({ service, locales: tags, options: values, method });
}

const maxResolved = 128;
const resolvedBySpec = new Map<string, Record<string, unknown>>();

function resolve(spec: string): Record<string, unknown> {
  let options = resolvedBySpec.get(spec);
  if (!options) {
    const { resolved, skipped } = host<{ resolved: [string, unknown][]; skipped: string }>('intl.resolve', spec);
    options = Object.fromEntries(resolved);
    if (skipped) warnOnce(`Intl: the language "${skipped}" is not supported; using "${options.locale as string}" instead`);
    if (resolvedBySpec.size === maxResolved) resolvedBySpec.clear();
    resolvedBySpec.set(spec, options);
  }
  return options;
}

/** Like specify, but throws if a locale or an option is invalid. */
export function create(service: string, schema: Schema, locales: unknown, options: unknown, method?: string): string {
  const spec = specify(service, schema, locales, options, method);
  resolve(spec);
  return spec;
}

export function resolvedOptions(spec: string): Record<string, unknown> {
  const options = { ...resolve(spec) };
  if (Array.isArray(options.pluralCategories)) options.pluralCategories = options.pluralCategories.slice();
  return options;
}

const warnings = new Set<string>();

function warnOnce(message: string): void {
  if (!warnings.has(message)) console.warn(message);
  warnings.add(message);
}

export function requireRange(start: unknown, end: unknown): void {
  if (start === undefined || end === undefined) throw new TypeError('A range needs a start and an end');
}
