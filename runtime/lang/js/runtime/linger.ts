//perigee:provides waitUntil
// Prepares for background work, which makes short requests a quarter more expensive. Without this module, the host
// prepares once a request has called waitUntil, and a call in a microtask after a synchronous handler throws.
import { hasHost, host } from '../host.ts';
import { instance } from './engine.ts';

instance.lingers = true;
if (hasHost) host('start.lingers');
