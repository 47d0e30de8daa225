// workerd's process.exit destroys the context, and with it all requests. This one throws, as in WebAssembly.
process.exit = (code) => {
  throw Object.assign(new Error(`the program called process.exit(${code ?? 0})`), { code: 'ERR_PROCESS_EXIT' });
};
