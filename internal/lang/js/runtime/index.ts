// The runtime is evaluated before the program. It installs the globals and listens for the request.
import '../web/index.ts';
import './process.ts';
import './console.ts';
import { findHandler, warnOfUnusedEmailHandler, type Program } from '../platform/entry.ts';
import { settleTimers } from '../web/timers.ts';
import { setHandler } from './dispatch.ts';
import { instance } from './engine.ts';
import { finishStartup, noteLoading, warn } from './startup.ts';
import { runTicks } from './ticks.ts';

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
