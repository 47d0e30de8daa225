// Package cluster is a deterministic discrete-event simulation of up to 1,000 nodes, each running the
// production gossip.Core. It uses one goroutine and one random seed, so the seed reproduces a run exactly.
//
// It simulates inter-region latency (node/devcluster/wan), jitter, packet loss, handshakes, timeouts, partitions
// (including one-way), fsync latency, crashes and clock skew. Lost packets are retransmitted as in QUIC, after
// 1.5 round trips plus 25 ms, with exponential backoff.
//
// It does not simulate bandwidth or the membership protocol: nodes are given the member list and detect
// unresponsive peers themselves. Certificates and node status signatures are skipped for speed, but records are
// signed and verified.
package cluster
