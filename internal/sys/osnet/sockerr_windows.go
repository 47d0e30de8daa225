package osnet

import "golang.org/x/sys/windows"

// The errors, by their POSIX names.
const (
	EACCES        = windows.WSAEACCES
	EADDRINUSE    = windows.WSAEADDRINUSE
	EADDRNOTAVAIL = windows.WSAEADDRNOTAVAIL
	EAFNOSUPPORT  = windows.WSAEAFNOSUPPORT
	ECONNREFUSED  = windows.WSAECONNREFUSED
	ECONNRESET    = windows.WSAECONNRESET
	EHOSTUNREACH  = windows.WSAEHOSTUNREACH
	ENETUNREACH   = windows.WSAENETUNREACH
)
