// Finds a byte string in another. A loop over bytes would take the interpreter thousands of units of fuel for each.
import { host } from '../host.ts';
import { nodeSettings } from '../runtime/engine.ts';

/** Gives each byte a character of its own, so that the engine's search of strings applies. */
export const characters = /* @__PURE__ */ new TextDecoder('latin1');

/** The window grows, so that an early match is cheap too. The host's search repays its call from the second one on. */
const enum Step { First = 512, Growth = 8, Last = 60_000 }

/** Unlike subarray, it costs the same for a Buffer. */
export const partOf = (bytes: Uint8Array, at: number, length: number): Uint8Array => new Uint8Array(bytes.buffer, bytes.byteOffset + at, length);

/** Returns the first match that begins at start or later, or with backward the last at start or earlier. Without one, it returns -1. */
export function search(haystack: Uint8Array, needle: Uint8Array, start: number, backward = false): number {
  const lastStart = haystack.length - needle.length;
  let low = backward ? 0 : start;
  let high = backward ? Math.min(start, lastStart) : lastStart;

  for (let step: number = Step.First; low <= high; step = Math.min(Step.Growth * step, Step.Last)) {
    const starts = Math.min(Math.max(step, needle.length), high - low + 1);
    const at = backward ? high + 1 - starts : low;
    const window = partOf(haystack, at, starts + needle.length - 1);
    const found = step > (Step.First as number) && nodeSettings?.bytes
      ? host<number>('bytes.index', window, needle, backward)
      : characters.decode(window)[backward ? 'lastIndexOf' : 'indexOf'](characters.decode(needle));
    if (found >= 0) return at + found;

    if (backward) high -= starts;
    else low += starts;
  }
  return -1;
}
