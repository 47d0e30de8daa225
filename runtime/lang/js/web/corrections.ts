// Corrections and additions to the Web APIs that the engine implements.
import { logException } from '../runtime/console.ts';
import { instance } from '../runtime/engine.ts';
import { define, defineInterfaces, setTag } from './define.ts';

function parse(url: string | URL, base?: string | URL): URL | null {
  try {
    return new URL(url, base);
  } catch {
    return null;
  }
}

define(URL, { parse, canParse: (url: string | URL, base?: string | URL) => parse(url, base) !== null });

// Libraries that find a location take it for a browser's and read it while they load, when the engine's throws.
const requestLocation = location;
Object.defineProperty(globalThis, 'location', {
  get: () => instance.event && requestLocation,
  set(value) {
    define(globalThis, { location: value });
  },
  configurable: true,
});

// The engine ignores an invalid href.
const setHref = Object.getOwnPropertyDescriptor(URL.prototype, 'href')!.set!;
Object.defineProperty(URL.prototype, 'href', {
  set(this: URL, value: string) {
    setHref.call(this, new URL(value).href);
  },
});

// The engine takes a prototype for an instance of its class. These members then crash, or return a corrupt string.
const unsafeMembers: [prototype: object, ...names: string[]][] = [
  [AbortController.prototype, 'abort'], [Event.prototype, 'type'], [File.prototype, 'type'], [URL.prototype, 'protocol', 'searchParams'], [URLSearchParams.prototype, 'sort'],
];

for (const [prototype, ...names] of unsafeMembers) {
  for (const name of names) {
    const owner = Object.hasOwn(prototype, name) ? prototype : (Object.getPrototypeOf(prototype) as object);
    const { get, value } = Object.getOwnPropertyDescriptor(owner, name)!;
    const original = (get ?? value) as (argument: unknown) => unknown;
    const guarded = function (this: object, argument?: unknown): unknown {
      if (this === prototype) throw new TypeError(`${name} needs an instance, not the prototype of its class`);
      return original.call(this, argument);
    };
    Object.defineProperty(owner, name, get ? { get: guarded } : { value: guarded });
  }
}

// The engine replaces the first entry with a name and keeps the others.
const { set: setEntry } = FormData.prototype;
define(FormData.prototype, {
  set(this: FormData, ...args: [name: string, value: Blob, file?: string]) {
    setEntry.apply(this, args);
    const name = `${args[0]}`;
    if (this.getAll(name).length === 1) return;
    const entries = [...this];
    for (const [key] of entries) this.delete(key);
    for (const [key, value] of entries) if (key !== name || !this.has(name)) this.append(key, value);
  },
});

/** The engine throws a RangeError for an invalid character. */
function withCharacterError(convert: (text: string) => string): (text: string) => string {
  return (text) => {
    try {
      return convert(text);
    } catch (error) {
      throw error instanceof RangeError ? new DOMException('Invalid character', 'InvalidCharacterError') : error;
    }
  };
}

define(globalThis, { atob: withCharacterError(atob), btoa: withCharacterError(btoa) });

// The engine does not call a listener with its target as `this`. A listener keeps its wrapper, so that it can be removed.
const wrappers = new WeakMap<EventListener, EventListener>();

function wrap(listener: EventListener): EventListener {
  if (typeof listener !== 'function') return listener;
  const wrapper = wrappers.get(listener) ?? ((event) => {
    try {
      listener.call(event.target, event);
    } catch (error) {
      logException(error);
    }
  });
  wrappers.set(listener, wrapper);
  return wrapper;
}

for (const name of ['addEventListener', 'removeEventListener'] as const) {
  const method = EventTarget.prototype[name];
  define(EventTarget.prototype, {
    [name](this: EventTarget, type: string, listener: EventListener, options?: AddEventListenerOptions) {
      method.call(this, type, wrap(listener), options);
    },
  });
}

for (const [value, name] of ['NONE', 'CAPTURING_PHASE', 'AT_TARGET', 'BUBBLING_PHASE'].entries()) {
  Object.defineProperty(Event.prototype, name, { value, enumerable: true });
}

// The engine has no cancelBubble, and does not tell whether an event was stopped.
const stoppedEvents = new WeakSet<Event>();

for (const name of ['stopPropagation', 'stopImmediatePropagation'] as const) {
  const method = Event.prototype[name];
  define(Event.prototype, {
    [name](this: Event) {
      method.call(this);
      stoppedEvents.add(this);
    },
  });
}

Object.defineProperty(Event.prototype, 'cancelBubble', {
  get(this: Event) {
    return stoppedEvents.has(this);
  },
  set(this: Event, value: unknown) {
    if (value) this.stopPropagation();
  },
  enumerable: true,
  configurable: true,
});

/** The engine's class requires the second argument. */
class CustomEvent extends Event {
  readonly #detail: unknown;

  constructor(type: string, init?: CustomEventInit) {
    super(type, init);
    this.#detail = init?.detail ?? null;
  }

  get detail(): unknown {
    return this.#detail;
  }
}

defineInterfaces({ CustomEvent });

for (const { prototype, name } of [AbortController, AbortSignal, Event, EventTarget, File, FormData, URL, URLSearchParams]) setTag(prototype, name);
