// The error with which a channel to a Durable Object ends.
import { abnormalClose } from './mailbox.ts';

export const normalClose = 1000;

/** The properties that Workers give an error, by close code. */
const errorProperties: Record<number, object | undefined> = {
  1011: { remote: true, durableObjectReset: true },
  1012: { retryable: true },
  1013: { overloaded: true },
};

/** data has the close code, a space and the reason. */
export function closeError(data: string): Error | undefined {
  const at = data.indexOf(' ');
  const code = Number(data.slice(0, at));
  if (code === normalClose) return undefined;
  if (code === abnormalClose) return new Error('the request or Durable Object at the other end of the call has ended');
  return Object.assign(new Error(data.slice(at + 1)), errorProperties[code]);
}
