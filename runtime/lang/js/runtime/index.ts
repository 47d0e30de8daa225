// The runtime is evaluated before the program. It installs the globals and listens for the request.
import '../web/index.ts';
import './process.ts';
import './console.ts';
import { adapters, findHandler, warnOfUnusedEmailHandler, type Program } from '../platform/entry.ts';
import { hasTimeoutBefore, settleTimers } from '../web/timers.ts';
import { untilRequest } from './deferred.ts';
import { setHandler } from './dispatch.ts';
import { instance, nodeSettings } from './engine.ts';
import { finishStartup, noteLoading, warn } from './startup.ts';
import { runTicks } from './ticks.ts';

adapters.deferListening = () => {
  if (!nodeSettings?.server || !hasTimeoutBefore(Infinity)) return false;
  void untilRequest();
  return true;
};

/** Connects the program's handler to the engine. The handler serves the paths in warm during startup. */
export async function run(program: Program, file: string, warm: string[]): Promise<void> {
  const isCommonJS = Object.getOwnPropertyDescriptor(program, 'default')?.value !== undefined; // other exports are getters
  if (isCommonJS) runTicks(); // Node.js evaluates an ES module in a promise job
  noteLoading('');
  instance.program = program;
  await settleTimers(); // a server may start to listen in one
  const handler = await findHandler(program, file);
  setHandler(handler);
  if (!instance.event) warnOfUnusedEmailHandler(program, warn);
  await finishStartup(handler, warm);
}
