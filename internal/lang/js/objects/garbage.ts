// Keeps the large values that an object has read or written from filling its memory.
import { memory } from '../host.ts';

// The engine has no API for its thresholds, so this module changes its memory, as untraced.ts does. If an update changes the
// layout, TestObjectCollectsLargeValues fails.
declare const PERIGEE_ENGINE_CONTEXT: number;
const runtimeOffset = 108;
const thresholdOffset = 3336; // JSGC_MALLOC_THRESHOLD_BASE
const defaultThreshold = 38 << 20;
const threshold = 8 << 20;

/** The engine collects strings and buffers when they reach three times its threshold, which is nearly all of the default limit. */
export function collectGarbageSooner(): void {
  const view = new DataView(memory);
  const load = (at: number): number => (at + 4 <= view.byteLength ? view.getUint32(at, true) : 0);
  const at = load(load(PERIGEE_ENGINE_CONTEXT) + runtimeOffset) + thresholdOffset;
  if (load(at) === defaultThreshold) view.setUint32(at, threshold, true);
}
