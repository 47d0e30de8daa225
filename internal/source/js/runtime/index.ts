// The runtime is evaluated before the program. It installs the globals and listens for the request.
import '../web/index.ts';
import './process.ts';
import './console.ts';
import { findHandler, type Program } from '../platform/entry.ts';
import { setHandler, warmUp } from './dispatch.ts';

/** Connects the program's handler to the engine. If warm is a path, the handler serves it once during startup. */
export async function run(program: Program, file: string, warm: string): Promise<void> {
  setHandler(await findHandler(program, file));
  if (warm) await warmUp(warm);
}
