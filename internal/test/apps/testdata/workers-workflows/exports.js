import { WorkflowEntrypoint } from 'cloudflare:workers';
import { bodies } from './harness.js';

/** Runs the body that the params select. */
export class Probe extends WorkflowEntrypoint {
  /** @type {(event: any, step: any) => Promise<unknown>} */
  async run(event, step) {
    /** Counts a side effect of this instance, and returns how often it has happened. @param {string} name */
    const effect = async (name) => {
      const key = `${event.instanceId}/${name}`;
      const count = Number(await this.env.EFFECTS.get(key)) + 1;
      await this.env.EFFECTS.put(key, `${count}`);
      return count;
    };
    const body = bodies[event.payload.body];
    return body ? body(step, { event, effect, env: this.env, ctx: this.ctx }) : event.payload;
  }
}

/** Has a limit of three steps. */
export class Short extends Probe {}
