// The rate limit binding of Workers. The host's side is internal/host/guestlimit.
import { instance } from '../runtime/engine.ts';
import { transport } from '../runtime/transport.ts';
import { currentCaller, namingCaller, withCaller } from '../web/stack-trace.ts';
import { bind } from './config.ts';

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
    const result = await namingCaller(transport.callService(resource, key), caller);
    if (result !== 'true' && result !== 'false') throw withCaller(new Error(`${name}.limit() failed: ${result.trim()}`), caller);
    return { success: result === 'true' };
  },
}));
