/** Begins the output of console.error, to which the host then gives the level ERROR (runtime/abi/errorlevel.go). */
export const errorMark = '\x1b[31;0m';
