// The rate limit binding of Workers. The host's side is runtime/host/guestlimit.
import { instance } from '../runtime/engine.ts';
import { currentCaller, withCaller } from '../web/stack-trace.ts';
import { bind } from './config.ts';
import { callService } from './node-service.ts';

bind('ratelimit', ({ name, resource }): Perigee.RateLimit => ({
  async limit(options) {
    if (typeof options !== 'object' || options === null) throw new TypeError(`${name}.limit() needs an object such as { key: "user-1" }`);
    const { key = '', ...others } = options;
    const [unknown] = Object.keys(others);
    if (unknown) throw new TypeError(`${name}.limit() has no option ${unknown}: pass only key`);
    if (typeof key !== 'string') throw new TypeError(`the key of ${name}.limit() must be a string`);
    if (!instance.event) {
      if (instance.warming) instance.missed = 'a rate limit';
      throw new TypeError(`${name}.limit() cannot be used while the function starts or warms up: call it in a client's request`);
    }
    const caller = currentCaller();
    const { text } = await callService({ caller, method: 'POST', url: resource, body: key });
    if (text !== 'true' && text !== 'false') throw withCaller(new Error(`${name}.limit() failed: ${text.trim()}`), caller);
    return { success: text === 'true' };
  },
}));
