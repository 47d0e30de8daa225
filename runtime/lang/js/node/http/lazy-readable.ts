// Most requests have no body, and nothing reads them. Setting up a stream costs a tenth of such a request, so this base class
// does that when the stream's state is first needed.
import { Readable } from 'node:stream';

/** Refers to the stream itself until it is set up, so that an object that inherits from it shares its state. */
const unopened = Symbol('unopened');
const isEmpty = Symbol('empty');

type Lazy = Readable & { [unopened]?: Lazy; [isEmpty]?: boolean; _readableState: unknown; _events: object; _eventsCount: number };

/** It is an own property, because frameworks replace the prototype of a message and copy its properties. */
const lazyState: PropertyDescriptor & ThisType<Lazy> = {
  get() {
    const stream = this[unopened]!;
    Reflect.apply(Readable, stream, []);
    if (stream[isEmpty]) stream.push(null);
    return stream._readableState;
  },
  set(value: unknown) {
    this[unopened] = undefined;
    Object.defineProperty(this, '_readableState', { value, writable: true, enumerable: true, configurable: true });
  },
  enumerable: true,
  configurable: true,
};

function Base(this: Lazy): void {
  this._events = Object.create(null) as object;
  this._eventsCount = 0;
  this[unopened] = this;
  Object.defineProperty(this, '_readableState', lazyState);
}

Object.setPrototypeOf(Base, Readable);
Object.setPrototypeOf(Base.prototype, Readable.prototype);

// Middleware reads this to learn whether a request has finished.
Object.defineProperty(Base.prototype, 'readable', {
  ...Object.getOwnPropertyDescriptor(Readable.prototype, 'readable'),
  get(this: Lazy) {
    return this[unopened] !== undefined || Reflect.get(Readable.prototype, 'readable', this);
  },
});

export const LazyReadable = Base as unknown as typeof Readable;

/** Is like push(null) for a stream that has no data. */
export function endEmpty(stream: Readable): void {
  if ((stream as Lazy)[unopened]) (stream as Lazy)[isEmpty] = true;
  else stream.push(null);
}
