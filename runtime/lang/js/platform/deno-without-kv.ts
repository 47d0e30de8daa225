// For a program that tests for Deno.openKv: the placeholder that explains its absence would pass that test.
import { deno } from './deno.ts';

Reflect.deleteProperty(deno, 'openKv');
