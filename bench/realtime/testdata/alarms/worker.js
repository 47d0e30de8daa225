// POST /counter/NAME/METHOD calls a method of a Job. Each one returns a number.
import { DurableObject } from 'cloudflare:workers';

export class Job extends DurableObject {
  late = -1;
  running = 0;

  // Sets an alarm whose handler waits for ten minutes.
  wait() {
    return this.plan(0, 600_000);
  }

  // Sets an alarm whose handler returns immediately.
  ring() {
    return this.plan(500, 0);
  }

  async plan(/** @type {number} */ delay, /** @type {number} */ wait) {
    const due = Date.now() + delay;
    this.ctx.storage.kv.put('job', { due, wait });
    await this.ctx.storage.setAlarm(due);
    return 0;
  }

  async alarm() {
    const { due, wait } = this.ctx.storage.kv.get('job');
    this.late = Date.now() - due;
    this.running = 1;
    await new Promise((resolve) => setTimeout(resolve, wait));
    this.running = 0;
  }

  // Returns the milliseconds by which the handler was late, or -1 if it has not run in this instance.
  lateness() {
    return this.late;
  }

  waiting() {
    return this.running;
  }
}

export default {
  async fetch(/** @type {Request} */ request, /** @type {any} */ env) {
    const [, , name, method] = new URL(request.url).pathname.split('/');
    return new Response(method ? String(await env.JOBS.getByName(name)[method]()) : 'ready');
  },
};
