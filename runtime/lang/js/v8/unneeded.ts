// Stands for the modules that work around the WebAssembly engine, or that only run Durable Objects.
export { logException as reportFailure } from './console.ts';

const unchanged = <T>(value: T): T => value;

// V8 has asynchronous stack traces, at no cost to promises.
export { unchanged as namingCaller, unchanged as withCaller };
export const currentCaller = (): undefined => undefined;
export const untraced = <A, R>(run: (argument: A) => R, argument: A): R => run(argument);
export const untracedThen = <T>(promise: Promise<T>, resolved?: (value: T) => unknown, rejected?: (error: unknown) => unknown): Promise<unknown> => promise.then(resolved, rejected);
export const newResolvers = <T>(): PromiseWithResolvers<T> => Promise.withResolvers<T>();

export const hasHost = true;
export const preparations: unknown[] = [];
export const objectHooks = {};
