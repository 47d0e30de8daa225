// Package once tests that the cluster's automatic mechanisms neither repeat nor cut a visitor's request. It counts the runs
// and effects of one-time links, payments, pages, streams and WebSockets, on one node and on three.
//
// A new mechanism that can repeat, cancel or reorder requests needs a row in mechanisms. If it may repeat them, it also needs
// one under "When a request runs twice" in docs/deploy/placement.md.
package once
