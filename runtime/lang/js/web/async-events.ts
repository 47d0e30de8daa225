// Turns on runtime/event-scope.ts. builder/source/events.go decides which programs get this module.
import './async-promises.ts';
import { asyncContext } from '../runtime/async-context.ts';
import { EventScope, eventScopes } from '../runtime/event-scope.ts';

eventScopes.startup = new EventScope();
asyncContext.frame = new Map([[EventScope, eventScopes.startup]]);
