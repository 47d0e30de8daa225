// outcome returns the result of a call, or the code or name of its error. Messages differ between versions of Node.js.
export async function outcome(call) {
  try {
    return await call();
  } catch (error) {
    return `threw ${error.code ?? error.name}`;
  }
}

export const outcomes = (...calls) => Promise.all(calls.map(outcome));
