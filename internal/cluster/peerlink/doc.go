// Package peerlink is the transport between nodes, and between a node and the CLI. It carries forwarded requests
// (hops), control calls, joins, admin requests and membership traffic over QUIC on one UDP socket, and falls back to
// TCP where UDP is blocked. Callers use an http.RoundTripper on one side and an http.Handler on the other.
//
// Peer selection, retries, queuing and admission control are left to the caller, which receives a *perigee.HopError if
// a hop was not started. The package authenticates peers using package identity, and leaves authorization to the
// handlers. It stores nothing.
//
// # Goroutines
//
// [Link.Run] owns every goroutine of a Link: the accept loop, one loop per inbound connection, one
// goroutine per inbound stream, dials, one watcher per connection, the packet reader, the
// reaper, the path watcher, and the readers and writers of datagrams. It returns when all of them have ended. The one exception is the copying of a request's
// body to a peer: it belongs to the request and ends when Body.Read returns. The cleanup of lanes ends with their
// streams. A [Client] owns its
// goroutines until Close.
//
// # Connections
//
// Six protocols share the socket and are told apart by ALPN. Each connection carries one of them.
//
//	perigee-peer/1     mutual TLS between nodes; request hops; 1 to Config.DataConns per peer, plus spares
//	perigee-control/1  mutual TLS between nodes; control calls, raw streams; one per peer, plus spares
//	perigee-join/1     no client certificate; one call that proves a token
//	perigee-admin/1    an admin client's self-signed certificate; administration
//	perigee-lane/1     mutual TLS between nodes; large bodies of a peer or control connection
//	perigee-relay/1    mutual TLS between nodes; a leg, which carries relayed packets as datagrams
//
// Only the side that dialed a connection sends requests on it. Connections are opened on demand, and either side closes
// one that has had no streams for Config.UnusedTimeout, except for one peer connection to each recently used node
// (standby.go), and primed ones (prime.go). Only the dialer sends keep-alives, so an untrusted client cannot make a node keep a connection alive.
//
// # Silence
//
// Silence diverts new exchanges and does not end open ones. A connection that receives nothing within an accept timeout is
// retired, so that the next exchange dials and tries the other paths. Its open exchanges end only when the peer has
// restarted, when the peer is down and has sent nothing on any connection for [SilenceLimit], or at Config.IdleTimeout.
// A dial fails much sooner, so a caller without an alternative repeats it until [Link.Gone].
//
// A connection cannot change its path. If it stays silent while a detour or a tunnel reaches the peer, it is bypassed.
// That interrupts only the exchanges that can start again: hops that the worker has not accepted and that are safe to
// repeat, and control calls with [reqctx.WithRetry] that have no response yet.
//
// # Flow control and lanes
//
// Peer and control connections are shared by many streams. They have a small window per stream and none per connection,
// so an unread stream blocks no other. A sender whose writes wait sends backlog frames. The receiver may then dial a lane
// over the same path, and the sender continues on a unidirectional stream of that lane, which a moved frame names.
//
// A body whose reader keeps up gets a lane to itself. Its window grows out of Config.WindowBudget, and the lane is reused
// for later bodies unless its congestion window has collapsed. On such a lane, a backlog frame asks for a replacement.
// All other large bodies share one common lane with small windows, and so does a body that has become quiet.
// Lanes close with their shared connection.
//
// The dialer of a lane opens one bidirectional stream and sends a lane frame. It ends that stream to ask for the lane to
// be closed once it is idle.
//
// # Congestion
//
// A sender compares the bytes of each round trip with its congestion window. While that window holds data back, traffic
// spreads over spare connections, which close when they are idle:
//
//   - The dialer adds peer or control connections for new exchanges. Window frames tell it about the way back.
//   - Open streams move between several common lanes. A congested frame asks the receiver for another.
//   - The sender on a leg dials lanes for its envelopes, and sends a spare frame on each. The neighbor agrees with FIN.
//
// On a direct UDP path that loses packets, a stream also spreads a burst of up to 1 MiB over stripes. These are lanes that all
// streams between two processes share. A burst frame asks the receiver to dial them. A piece is
// a unidirectional stream of a stripe that holds whole frames, and the receiver stops it once it has read them.
// The bursts of a control request of unknown length, such as a replication stream, may have any size.
//
// # TCP fallback
//
// Connections prefer UDP. If UDP does not respond within a short head start, or failed recently, they use a tunnel: a
// TLS connection to the same TCP port, with the same authentication, that carries QUIC and membership packets. The
// transport is remembered per peer, and only connections update that choice. UDP is retried after Config.UDPRetryInterval with
// exponential backoff, and as soon as a probe shows that it works again. The fallback is transparent to callers.
//
// Each packet in a tunnel is prefixed with a 2-byte big-endian length. A length of 0 asks the receiver to use another
// tunnel for new traffic. A TCP connection that starts with a probe (see below) is answered and closed.
//
// # Detours
//
// If Config.Members is set, a Link pings its direct connections. When a pong is overdue or a dial stalls, it probes the
// peer through other members. If the peer answers there and still not directly, new connections and membership packets
// take a detour: their packets travel in envelopes over a leg to the relay, and over a second leg to the peer. These
// connections have their own TLS handshake, so the relay sees only ciphertext. They survive a change of relay. The direct
// path is dialed again with backoff, and new traffic returns to it after a handshake.
//
// A leg is a direct connection over UDP or TCP, and works in both directions. Every node keeps legs to a few homes, which
// all members can compute, so a node behind NAT is reachable through them. A peer can also use such a leg without a relay.
//
// These are the QUIC datagrams (RFC 9221). Pings and pongs also appear on peer and control connections.
//
//	1 ping, 2 pong        type(1) flags(1) process(4) padding?
//	3 forward, 4 deliver  type(1) node(8) source-process(4) destination-process(4) packet(1 to 1200)
//
//	flags    1 = handed over, 2 = behind NAT, 16 = open streams; in probes also 4 = detour in use, 8 = the receiver cannot be dialed
//	process  Config.ConnIDPrefix, which tells the two processes of a node apart during an upgrade
//	node     64-bit FNV-1a of a node ID: the destination in forward, and the source in deliver
//	packet   a QUIC packet, a membership packet, or a probe: "?pg", 3 (request) or 4 (reply), flags(1), time(8)
//
// # Stream format, version 1
//
// An exchange is one bidirectional QUIC stream, opened by the requester. Each direction is a
// sequence of frames, ended by FIN:
//
//	frame    type(1) version(1) length(varint) payload(length)
//
// Integers are the variable-length integers of RFC 9000, section 16. The version is 1 in every
// frame. A frame of an unknown type from 0x80 up is skipped (up to 64 KiB, 16 in a row); any other
// unknown type, and any other version, resets the stream. Bytes of a payload after the fields below
// are ignored, so that a later release may append fields.
//
//	0x01 request   flags(varint) timeout(varint) size method authority target fields
//	0x02 accepted  load holds(1) confirms(1)        flag 4 as 0 or 1, and 1; only release 0.10 reads these two
//	0x03 refused   code(varint) load limit?(string)
//	0x04 response  status(varint) size fields
//	0x05 data      1 or more bytes of a body
//	0x06 end       load fields              the trailers, and the worker's last load
//	0x07 raw       kind(varint)             then bytes without frames, both ways
//	0x08 lane      connection(string) number(varint) stream(varint)
//	0x09 moved     number(varint) stream(varint)    the last frame here; the rest follows on that stream of that lane
//	0x0a finished  (empty)                  replaces FIN after a move or a piece; the receiver then stops the original stream
//	0x0b prime     (empty)                  then data frames with padding, both ways; see prime.go
//	0x0c compressed                         replaces a data frame of up to 16 KiB with one Zstandard frame
//	0x0d spare     connection(string)       the lane carries envelopes for that leg
//	0x0e stripe    connection(string) number(varint)        the lane carries pieces to the process of that connection
//	0x0f piece     number(varint) stream(varint) length(varint)     stands for the frames on that stream of that stripe
//	0x80 interim   status(varint) fields    100: Continue; 103: Early Hints
//	0x81 confirm   (empty)                  permits the worker to start
//	0x82 backlog   (empty)                  the sender could use a new lane
//	0x83 quiet     (empty)                  the sender would give up its lane for the common one
//	0x84 window    bytes(varint) state(varint)      the responder's congestion window; 1 = congested, 2 = open no spares
//	0x85 congested (empty)                  the sender could use another common lane
//	0x86 burst     (empty)                  the sender could use stripes
//
//	flags    1 = the worker must send accepted or refused first
//	         2 = the request has no body
//	         4 = the requester withholds the body until status 100
//	         8 = the worker starts only after another frame arrives
//	         16 = the response may contain compressed frames
//	timeout  microseconds that the requester will still wait; 0 = no limit
//	size     length of the body plus one; 0 = not known
//	string   length(varint) bytes           method, authority, target, names and values
//	fields   count(varint), then count times: name(string) value(string)
//	load     0, or 1 in-flight(varint) slots(varint) service(varint): median in microseconds, 0 = not known
//
// A lane frame names the shared connection by 16 bytes of its TLS keying material, and the stream that needs the lane by
// its ID plus one, or by 0 for the common lane. Moved and piece frames, and those from 0x82 up, may appear between any two
// other frames.
//
// A request frame with its fields, like a response, end or interim frame, has at most 64 KiB and 256 fields;
// other frames but data have at most 1 KiB. The request direction is
//
//	request confirm? data* end?
//
// and the response direction, where accepted appears only if flag 1 was set,
//
//	refused  |  accepted? interim* response data* end?
//
// With flag 8, the worker cannot have started while the requester has sent nothing after the request frame. The requester
// either sends the start of the body immediately, or waits for accepted; see [Link.RoundTripHop]. With flag 4 it also
// waits for an interim frame with status 100, which may arrive between data frames. Hop-by-hop headers are not forwarded.
//
// A worker that closes a peer connection ends the reason with "; unstarted from stream N". No request on a stream from
// that ID on has reached a handler.
//
// # Reset codes
//
// RESET_STREAM and STOP_SENDING carry a [ResetCode]. A requester that gives up resets both
// directions, which cancels the context of the handler. The codes from 0x10 up are those of a
// refused frame too.
//
// # Packets that are not QUIC
//
// Packets whose first two bits are 0 belong to the membership protocol, except for reachability probes. A probe has 20
// bytes: "?pg", then 1 (request) or 2 (reply), then a 16-byte nonce. Replies echo the nonce and are rate limited.
package peerlink
