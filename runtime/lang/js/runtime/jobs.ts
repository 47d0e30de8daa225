// The length of the engine's queue of promise jobs. The engine has no API for it, so this module reads its memory, as untraced.ts
// does. If an update changes the layout, TestTicksRunInTheOrderOfNode in package runtime fails.
import { memory } from '../host.ts';

declare const PERIGEE_ENGINE_CONTEXT: number;
const queueOffset = 1372; // JSContext::microTaskQueues
/** The queue consists of two vectors. Each begins with a tagged pointer to the context. */
const enum Word { FrontContext = 0, FrontLength = 2, RearContext = 4, RearLength = 6, Count = 8 }

/** In a component made by `perigee build`, which cannot read its memory, the result is a queue that stays empty. */
function findQueue(): Uint32Array {
  const view = new DataView(memory);
  const load = (at: number): number => (at + 4 <= view.byteLength ? view.getUint32(at, true) : 0);
  const context = load(PERIGEE_ENGINE_CONTEXT);
  const at = load(context + queueOffset);
  const isQueue = load(at + Word.FrontContext * 4) === context + 1 && load(at + Word.RearContext * 4) === context + 1;
  return isQueue ? new Uint32Array(memory, at, Word.Count) : new Uint32Array(Word.Count);
}

const queue = findQueue();

/** Does not count the job that is running. */
export const queuedJobs = (): number => queue[Word.FrontLength] + queue[Word.RearLength];
