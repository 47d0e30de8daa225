// Package osnet has the operations on sockets and their descriptors that differ between systems.
package osnet
