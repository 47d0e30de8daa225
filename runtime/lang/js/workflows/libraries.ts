//perigee:provides WorkflowEntrypoint
// A promise library, such as Bluebird or Q, has one queue for all its reactions. They would run in the frame of whoever filled it
// first, and their steps would count as that caller's. So would the jobs of a queue such as p-limit.
// The bundler passes both through this module (builder/source/await.go).
import { bindFrame } from '../runtime/async-context.ts';
import { define } from '../web/define.ts';

type Method = (...args: unknown[]) => unknown;

const bindReaction = (reaction: unknown): unknown => (typeof reaction === 'function' ? bindFrame(reaction as Method) : reaction);

define(globalThis, {
  perigeeBindJob: bindReaction,
  /** Returns the target for the library's assignment to prototype.then. */
  perigeeBindThen: (prototype: { then: Method }) => ({
    set then(then: Method) {
      prototype.then = function (this: unknown, ...reactions) {
        return Reflect.apply(then, this, reactions.map(bindReaction));
      };
    },
  }),
});
