export { Clock } from './alarms.probes.js';
export { Broken, Gates } from './gates.probes.js';
export { Plain } from './ids.probes.js';
export { Callee, Service } from './rpc.probes.js';
export { Room } from './sockets.probes.js';
export { Store } from './storage.probes.js';
