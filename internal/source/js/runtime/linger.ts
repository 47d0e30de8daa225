//perigee:provides waitUntil
// Tells the host that requests may outlive their clients. In other programs, the client waits for background work.
import { hasHost, host } from '../host.ts';

if (hasHost) host('start.lingers');
