//go:build !wasip1

package guest

// A native build serves requests with net/http, which watches its own connections.

func clientGone() bool { return false }

func onClientGone(func()) (stop func()) { return func() {} }
