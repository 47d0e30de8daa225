// The EventEmitter of the events package, extended with errorMonitor and captureRejections.
import Base from '../../../modules/npm/events.js';
import { invalidType } from './errors.ts';

const errorMonitor = Symbol('events.errorMonitor');
const captureRejectionSymbol = Symbol.for('nodejs.rejection');
const capturesRejections = Symbol('capturing');
const { emit } = Base.prototype;

type Emitter = Base & { [capturesRejections]?: boolean; _events?: Record<string | symbol, unknown> };

/** The package's constructor takes no options. This is not a class, because programs inherit with EventEmitter.call(this). */
function EventEmitter(this: Emitter, options?: { captureRejections?: boolean }) {
  (Base as unknown as { init(): void }).init.call(this);
  const capture = options?.captureRejections || EventEmitter.captureRejections;
  if (typeof capture !== 'boolean') throw invalidType('options.captureRejections', 'of type boolean');
  if (capture) this[capturesRejections] = true;
}
EventEmitter.captureRejections = false;
EventEmitter.prototype = Base.prototype;
Base.prototype.constructor = EventEmitter;
for (const key of Object.keys(Base)) Object.defineProperty(EventEmitter, key, Object.getOwnPropertyDescriptor(Base, key)!);
Object.defineProperty(EventEmitter, 'name', { value: 'EventEmitter' }); // The bundler renames functions.
Object.assign(EventEmitter, { EventEmitter, errorMonitor, captureRejectionSymbol });

Base.prototype.emit = function (this: Emitter, name: string | symbol, ...args: unknown[]) {
  if (name === 'error') {
    emit.call(this, errorMonitor, ...args);
  } else if (!this[capturesRejections]) { // Most events have one listener or none, and the package copies the arguments twice.
    const listener = this._events?.[name];
    if (listener === undefined) return false;
    if (typeof listener === 'function') return (Reflect.apply(listener, this, args), true);
  }
  if (!this[capturesRejections] || !this.listenerCount(name)) return emit.call(this, name, ...args);
  for (const listener of this.rawListeners(name)) {
    const result = Reflect.apply(listener, this, args) as PromiseLike<unknown> | undefined;
    if (typeof result?.then === 'function') result.then(undefined, (error) => process.nextTick(reportRejection, this, error, name, args));
  }
  return true;
} as typeof emit;

function reportRejection(emitter: Emitter, error: unknown, name: string | symbol, args: unknown[]): void {
  const method: unknown = Reflect.get(emitter, captureRejectionSymbol);
  if (typeof method === 'function') return void method.call(emitter, error, name, ...args);
  emitter[capturesRejections] = false; // An error listener that rejects would otherwise cause an endless loop.
  try {
    emitter.emit('error', error);
  } finally {
    emitter[capturesRejections] = true;
  }
}

export default EventEmitter as unknown as typeof Base;
