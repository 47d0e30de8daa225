// Stands for node:timers/promises, whose named exports would not have the changes of timers.js.
import { getBuiltinModule } from 'node:process';

const timers = getBuiltinModule('node:timers/promises');

export const { setTimeout, setInterval, setImmediate, scheduler } = timers;
export default timers;
