package osnet

// This part of the package has the errors of sockets. On Windows, package syscall has these names too, but no call returns its values.
