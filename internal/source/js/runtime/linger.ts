//perigee:provides waitUntil
// Tells the host that requests may outlive their clients. In other programs, the client waits for background work.
import { hasHost, host } from '../host.ts';
import { instance } from './engine.ts';

instance.lingers = true;
if (hasHost) host('start.lingers');
