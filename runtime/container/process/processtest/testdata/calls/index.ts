export { default, Room } from './calls.js';
