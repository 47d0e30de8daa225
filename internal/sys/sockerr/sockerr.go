// Package sockerr has the errors of sockets. On Windows, package syscall has these names too, but no call returns its values.
package sockerr
