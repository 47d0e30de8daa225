// A program that mentions this class has every await rewritten, so order-kept.sh also runs the calls without this file.
import { AsyncLocalStorage } from 'node:async_hooks';

export const context = new AsyncLocalStorage<string>();
