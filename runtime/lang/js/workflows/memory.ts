// Recovers an instance from a lack of memory.
import { host } from '../host.ts';
import { write } from './history.ts';

/**
 * Ends the object like a crash if the engine has thrown its text for a lack of memory. The run may still hold that memory,
 * so a retry and the commands could fail in this object too.
 */
export function crashIfOutOfMemory(thrown: unknown): void {
  if (thrown !== 'out of memory') return;
  write('crash', 'out of memory: raise limits.memory, or process less data in each step');
  host('workflow.reset');
}
