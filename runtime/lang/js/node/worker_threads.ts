// Packages import node:worker_threads to find out whether they run on the main thread.
import { unsupported } from './internal/errors.ts';

export = {
  ...unsupported('worker_threads', ['Worker', 'BroadcastChannel', 'receiveMessageOnPort'], 'a function has one thread'),
  MessageChannel: globalThis.MessageChannel,
  MessagePort: globalThis.MessagePort,
  isMainThread: true,
  markAsUncloneable(): void {}, // a program has no other thread to send the object to
  parentPort: null,
  threadId: 0,
  workerData: null,
};
