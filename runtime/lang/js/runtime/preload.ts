// Loads code before the snapshot that a framework leaves to its first request, because every request would repeat that.
//
// The work must be invisible. It may import modules, but never calls a handler. An import cannot be undone, so if a step
// uses something that a request would see differently, the host discards the instance and starts the program again,
// which then stops before that step (runtime/abi/wasihttp/enginepreload.go).
import { host } from '../host.ts';
import { ownClockReads } from '../web/performance.ts';
import { settleTimers } from '../web/timers.ts';
import { instance, nodeSettings } from './engine.ts';
import { optional } from './startup.ts';

interface Step {
  /** What the step loads, for a warning. */
  name: string;
  load(): Promise<unknown>;
}

interface Counters {
  /** The index of the step that the previous start has discarded, a space and the reason. Empty in the first start. */
  discarded: string;
  clockReads: number;
  draws: number;
}

/** The modules in js/libraries add their steps. Each may rely on the earlier ones. */
export const preloadSteps: Step[] = [];

function readCounters(): Counters {
  const counters = host<Counters>('start.preload');
  return { ...counters, clockReads: counters.clockReads - ownClockReads() };
}

/** Runs a step, and returns why it is visible, if it is. */
async function attempt(step: Step): Promise<string | undefined> {
  const before = readCounters();
  try {
    await step.load();
    await settleTimers();
  } catch {
    return `uses ${instance.missed ?? 'code that throws'}`; // The error belongs to the request that needs the code.
  }
  const after = readCounters();
  if (instance.missed) return `uses ${instance.missed}`;
  if (after.draws !== before.draws) return 'uses random values';
  return after.clockReads === before.clockReads ? undefined : 'uses the time of day';
}

/** Returns false if the host is about to discard the instance. */
optional.preload = async (warn) => {
  let discarded: string;
  try {
    ({ discarded } = readCounters());
  } catch {
    return true; // Other hosts cannot discard the work.
  }
  for (const [index, step] of preloadSteps.entries()) {
    if (discarded.startsWith(`${index} `)) {
      if (!nodeSettings?.shared) warn?.(`every request loads ${step.name}, which is slow, because that ${discarded.replace(/^\d+ /, '')}: set "warm" or isolation = "shared"`);
      break;
    }
    if (discarded) {
      await step.load(); // The previous start has checked it.
      continue;
    }
    host('start.discard', `${index} exceeds a limit of the startup`); // in case the step does not return
    const reason = await attempt(step);
    host('start.discard', reason ? `${index} ${reason}` : '');
    if (reason) return false;
  }
  return true;
};
