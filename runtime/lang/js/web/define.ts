// Helpers that install Web APIs with the property attributes that Web IDL prescribes.

/** The key of the internal state of an object. Unlike a private field, it is also reachable through a Proxy. */
export const state = Symbol('state');

/** Defines writable, non-enumerable properties. */
export function define(target: object, properties: object): void {
  for (const key of Reflect.ownKeys(properties)) {
    Object.defineProperty(target, key, { value: Reflect.get(properties, key), writable: true, configurable: true });
  }
}

/** Keeps the fields that an internal class only declares from reading what a program has added to Object.prototype. */
export function inheritNothing(Class: { prototype: object }): void {
  Object.setPrototypeOf(Class.prototype, null);
}

/** Makes classes global under the given names. The names are set explicitly because the bundler renames classes. */
export function defineInterfaces(classes: Record<string, { prototype: object }>): void {
  define(globalThis, classes);
  for (const [name, constructor] of Object.entries(classes)) {
    Object.defineProperty(constructor, 'name', { value: name });
    setTag(constructor.prototype, name);
    for (const key of Object.getOwnPropertyNames(constructor.prototype)) {
      if (key !== 'constructor') Object.defineProperty(constructor.prototype, key, { enumerable: true });
    }
  }
}

/** Sets the name that Object.prototype.toString reports, unless the object has one. */
export function setTag(prototype: object, name: string): void {
  if (!Object.hasOwn(prototype, Symbol.toStringTag)) Object.defineProperty(prototype, Symbol.toStringTag, { value: name, configurable: true });
}
