// Stands for node:timers, whose named exports would not have the changes of timers.js.
import { getBuiltinModule } from 'node:process';

const timers = getBuiltinModule('node:timers');

export const { setTimeout, setInterval, setImmediate, clearTimeout, clearInterval, clearImmediate, promises } = timers;
export const { active, enroll, unenroll } = Object(timers);
export default timers;
