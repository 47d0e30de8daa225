// The runtime is evaluated before the program. It installs the globals and listens for the request.
import '../web/index.ts';
import './process.ts';
import './console.ts';
import { findHandler, methodOf, type Program } from '../platform/entry.ts';
import { settleTimers } from '../web/timers.ts';
import { setHandler } from './dispatch.ts';
import { instance } from './engine.ts';
import { finishStartup, noteLoading, warn } from './startup.ts';

/** Connects the program's handler to the engine. The handler serves the paths in warm during startup. */
export async function run(program: Program, file: string, warm: string[]): Promise<void> {
  noteLoading('');
  instance.program = program;
  await settleTimers(); // a server may start to listen in one
  const handler = await findHandler(program, file);
  setHandler(handler);
  // No Wrangler key declares this handler. Frameworks such as Nitro export every kind, whether or not the app uses it.
  if (!instance.event && methodOf(program.default, 'email') && !methodOf(program.default, 'tail')) {
    warn('the email() handler is never called, because Perigee does not receive mail: have a mail service post the messages to a route');
  }
  await finishStartup(handler, warm);
}
