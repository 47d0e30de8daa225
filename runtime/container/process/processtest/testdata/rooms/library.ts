/** This statement fails in WebAssembly. */
export const engine = { name: 'V8', memory: new WebAssembly.Memory({ initial: 1 }) };

export const multiline = `hello;
var room = 1;`;
