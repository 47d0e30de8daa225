// Stands for platform/d1-connection.ts, whose rules for concurrent events apply. Each request has its own queue of calls, so
// that it does not wait for the writes of the others.
import { waitUntil as keepAlive } from 'workerd:workers';
import { Connection as Queued, type Answer, type NamedConnection } from '../platform/d1-connection.ts';
import { ignore } from '../web/source.ts';
import { currentRun, type Run } from './run.ts';

export { d1Error } from '../platform/d1-connection.ts';

export class Connection {
  readonly #ofRun = new WeakMap<Run, Queued>();
  readonly #unattributed: Queued;

  constructor(private readonly url: string) {
    this.#unattributed = new Queued(url);
  }

  openSession(): NamedConnection | undefined {
    return this.#unattributed.openSession();
  }

  /** That shortcut is for instances with one event. */
  beginRead(): undefined {
    return undefined;
  }

  send(...call: Parameters<Queued['send']>): Promise<Answer> {
    const run = currentRun();
    if (!run) {
      // The call of a canceled request would never settle, and block the shared queue.
      const answer = this.#unattributed.send(...call);
      keepAlive(answer.catch(ignore));
      return answer;
    }

    if (!this.#ofRun.has(run)) this.#ofRun.set(run, new Queued(this.url));
    return this.#ofRun.get(run)!.send(...call);
  }
}
