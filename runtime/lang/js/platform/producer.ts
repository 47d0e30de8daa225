// Queue producer bindings.
import { messageEncoders } from './atomic.ts';
import { bind } from './config.ts';
import { encodeBody, sendMessages, toBatchContent, type Payload } from './messages.ts';

bind('queue', ({ resource, delay = 0, props }): Perigee.Queue => {
  const encode = (body: unknown, contentType: string | undefined, delaySeconds: number): Payload => {
    if (!(delaySeconds >= 0)) throw new TypeError(`delaySeconds must not be negative, but is ${delaySeconds}`);
    return encodeBody(body, contentType ?? (props?.contentType as string | undefined));
  };
  const sendBatch: Perigee.Queue['sendBatch'] = async (messages, options) => {
    const byDelay = new Map<number, Payload[]>(); // one request has one delay
    for (const { body, contentType, delaySeconds = options?.delaySeconds ?? delay } of messages) {
      if (!byDelay.has(delaySeconds)) byDelay.set(delaySeconds, []);
      byDelay.get(delaySeconds)!.push(encode(body, contentType, delaySeconds));
    }
    if (!byDelay.size) throw new TypeError('sendBatch() requires at least one message');
    await Promise.all(Array.from(byDelay, ([seconds, payloads]) => sendMessages(resource, payloads, seconds)));
  };
  const send: Perigee.Queue['send'] = async (body, options) => {
    const { contentType, delaySeconds = delay } = options ?? {};
    await sendMessages(resource, [encode(body, contentType, delaySeconds)], delaySeconds);
  };
  const queue: Perigee.Queue = { send, sendBatch };
  messageEncoders.set(queue, (body, options) => {
    const seconds = options?.delaySeconds ?? delay;
    return { queue: resource, ...toBatchContent(encode(body, options?.contentType, seconds)), delay: seconds ? `${seconds}s` : undefined };
  });
  return queue;
});
