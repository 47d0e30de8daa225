package osnet

// The files sockerr*.go have the errors of sockets. On Windows, package syscall has these names too, but no call returns its values.
