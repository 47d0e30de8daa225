export { Subject } from './subject.ts';
