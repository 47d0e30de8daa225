// Random values, and a representation of values that JSON does not lose.

export class Random {
  constructor(private state: number) {}

  /** Returns an integer from 0 to limit - 1. */
  below(limit: number): number {
    this.state = (Math.imul(this.state, 1664525) + 1013904223) >>> 0;
    return Math.floor((this.state / 2 ** 32) * limit);
  }

  pick<T>(choices: T[]): T {
    return choices[this.below(choices.length)];
  }
}

const primitives = [0, -0, 7, -1.5, 1e21, 1e-7, NaN, Infinity, true, false, null, undefined, 2n ** 70n, '', 'text', '=1', '$&.a\nb', '\ufeff', 'é'.repeat(2045), '"\\\0é😀\ud800', 'long'.repeat(2000)];

/** Returns a value that can be cloned. It may refer to an object twice, or to itself. */
export function randomValue(random: Random, depth = 2, earlier: object[] = []): unknown {
  if (depth === 0 || random.below(2) === 0) return random.pick(primitives);
  if (earlier.length > 0 && random.below(5) === 0) return random.pick(earlier);

  const inner = () => randomValue(random, depth - 1, earlier);
  const filled = (container: object, keys: unknown[]) => {
    earlier.push(container);
    for (const key of keys.slice(0, random.below(4))) Reflect.set(container, key as string, inner());
    return container;
  };
  return random.pick<() => unknown>([
    () => filled([], [0, 1, 2]),
    () => filled({}, ['b', 'a', '1']),
    () => filled({}, ['toJSON', 'length', 'a\nb']),
    () => new Map([[inner(), inner()]]),
    () => new Set([inner()]),
    () => new Date(random.below(1e9)),
    () => Uint8Array.of(1, 2, random.below(256)),
    () => new RangeError('a value'),
  ])();
}

export function show(value: unknown, seen: unknown[] = []): unknown {
  if (typeof value === 'string') return value.length > 100 ? `${value.length} characters` : value.isWellFormed() ? value : escape(value); // jq rejects a lone surrogate
  if (value === null || typeof value !== 'object') return Object.is(value, -0) ? 'number -0' : `${typeof value} ${value}`;
  if (seen.includes(value)) return `object ${seen.indexOf(value)}`;

  seen.push(value);
  if (value instanceof Date) return ['Date', value.getTime()];
  if (value instanceof Error) return [value.name, value.message];
  const items = Symbol.iterator in value ? [...(value as Iterable<unknown>)] : Object.entries(value);
  return [value.constructor.name, items.map((item) => show(item, seen))];
}

export async function microtasks(count: number): Promise<void> {
  for (let i = 0; i < count; i++) await undefined;
}
