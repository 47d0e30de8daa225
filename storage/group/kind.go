package group

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/placement"
	"github.com/perigee-edge/perigee/storage/replica"
)

// Kind is a kind of storage that lives in the functions' groups. Its fields are required unless stated otherwise.
type Kind struct {
	// A call travels to another node as PeerPath/KEY/NAME, and to the other process of an upgrade as
	// ProcessPath/NUMBER/KEY/NAME. The URL of the original request is in the parameter uri.
	PeerPath, ProcessPath string
	// InCells says that the kind also lives in further cells. Otherwise only cell 0 gets its calls, Upkeep, Full and Removed.
	// Any node that may run the function may call a cell, whatever the cell's jurisdiction.
	InCells bool
	// Confined reports whether the calls with a name must come from a node in the cell's jurisdiction. It is optional.
	Confined func(name string) bool
	// Forward copies the headers that a call needs from the original request to the forwarded one. It is optional.
	Forward func(to, from *http.Request)
	// Decode rebuilds a call that another node or process has forwarded. r has the original URL. Register derives FromPeer
	// and FromProcess from it. A kind that handles the two differently sets them instead.
	Decode func(function, name string, r *http.Request) (*Call, error)
	// FromPeer decodes a call that another node has forwarded, and passes it to Service.ServeForwarded. FromProcess
	// decodes one from the other process of an upgrade, and passes it to Service.Route. r has the original URL.
	FromPeer, FromProcess func(function, name string, r *http.Request) (*http.Response, error)

	// Serve makes one attempt at a call on the primary. It uses Call.Prove before a read, and Service.Write for a write.
	// ctx bounds those waits and ends when Serve returns, so a streamed body must use the request's context instead. A
	// StatusError is final. An error of the replica leads to another attempt if the call is repeatable.
	Serve func(ctx context.Context, g *replica.Group, c *Call) (*http.Response, error)
	// CarriesProofs says that the kind sends proofs of leadership in its own messages, because a call may outlast Serve. See
	// Service.BeginProof. It is optional.
	CarriesProofs bool
	// ServeStale answers a call with AllowStale or LocalRead from any copy. It is needed only if such calls exist.
	ServeStale func(db Copy, c *Call) (*http.Response, error)

	// Routes are further routes for other nodes, by http.ServeMux pattern. They are optional.
	Routes map[string]PeerHandler

	// Legacy reads the data of earlier releases. Exactly one kind sets it, because those releases had only buckets.
	Legacy Legacy

	// Upkeep is called on the primary after the group, its data or the View has changed, and at the time that it last
	// returned, unless that is zero. It must not block; see Service.StartJob. It is optional.
	Upkeep func(v *perigee.View, g *replica.Group, now time.Time) (next time.Time)
	// Full describes the stores that are at or near their size limits, each with its remedy. It is called on the primary, and is
	// optional.
	Full func(v *perigee.View, g *replica.Group, contents *replica.Summary) []string
	// Removed describes the stores with data that a deployed function no longer declares. It is called like Full.
	Removed func(v *perigee.View, g *replica.Group, contents *replica.Summary) []string
	// Expire is called periodically on every node, to drop cached data. It must not block. It is optional.
	Expire func(now time.Time)
	// Warnings returns this node's problems for its Report. It must not block. It is optional.
	Warnings func() []string
	// CleanUp is called periodically in the background while the state directory is open. It is optional.
	CleanUp func(context.Context, *Storage) error
}

func (k *Kind) isIn(key Key) bool { return k.InCells || key.Cell == 0 }

// decodeFor returns a FromPeer or FromProcess that passes the decoded call to serve.
func (k *Kind) decodeFor(serve func(*Call) (*http.Response, error)) func(function, name string, r *http.Request) (*http.Response, error) {
	return func(function, name string, r *http.Request) (*http.Response, error) {
		c, err := k.Decode(function, name, r)
		if err != nil {
			return nil, err
		}
		c.Cell = CellOf(r)
		return serve(c)
	}
}

// Call is a request to a function's primary. It is used for one Route or ServeForwarded.
type Call struct {
	Kind     *Kind
	Function string
	Cell     uint16 // the group within the function
	Name     string // the target within the function, such as a bucket
	Request  *http.Request

	// Repeatable says that a second attempt is harmless, for example because a write has a HeaderRequestID. A body must
	// then be available from Request.GetBody. Any other call is delivered at most once, and its body may be a stream.
	Repeatable bool
	// RepeatIfRefused repeats a call that is not Repeatable if it is known to have had no effect. Kind.Serve must then return
	// an error of the replica only before any effect, and the body must be available from Request.GetBody.
	RepeatIfRefused bool
	// EndsAtFailover makes the response body fail with ErrFailedOver as soon as an unresponsive primary has been replaced. It is
	// for callers that can continue at the new one. Other responses wait until the node is gone.
	EndsAtFailover bool
	// Stream returns a new body for each attempt to forward a repeatable call. That body may stay open while the response is
	// read. It is optional.
	Stream func() io.ReadCloser

	ReadOnly   bool          // the call changes nothing
	Strict     bool          // the read is never leased, because other requests rely on its result
	AllowStale bool          // any replica may answer
	MaxAge     time.Duration // with AllowStale: how long ago that replica must have been up to date
	// LocalRead lets this node's copy answer if it is within MaxStaleness and has the writes of the request's Session. It also
	// counts as demand for a read replica. With AllowStale, MaxAge replaces MaxStaleness.
	LocalRead bool

	mayHaveRun   bool
	operation    *placement.StateOperation // how the primary counts the call; nil if it does not
	offer        offer
	confirmation replica.Confirmation // of the latest attempt, if this node has answered it as the primary
	willCommit   bool
}

// Key returns the group that the call is for.
func (c *Call) Key() Key { return Key{c.Function, c.Cell} }

// MayHaveRun reports whether a call that has failed may have had an effect.
func (c *Call) MayHaveRun() bool { return c.mayHaveRun }

// HeaderRequestID carries the store.RequestID of a write between nodes, in hexadecimal.
const HeaderRequestID = "Perigee-Request-Id"

// Legacy is the data that a release without Raft groups left in the state directory. It turns that data into groups.
type Legacy interface {
	// Open finds the data and makes it inaccessible to the earlier release. The Service calls it once it has locked the
	// state directory, and calls Close before it unlocks the directory.
	Open() error
	Close()
	// Pending reports whether any data has not been converted yet.
	Pending() bool
	// Convert starts the conversion of a function's data in the background, or of all data if function is "".
	Convert(function string)
	// Serve handles a call to a primary that has no group yet. It answers the call or says why the caller must wait.
	Serve(c *Call) (*http.Response, error)
	// Promote is Service.Promote for a node that has no replica. h is the latest Primary record.
	Promote(ctx context.Context, st *Storage, function string, h *perigee.Primary, force bool) error
	// Warning explains why a function's data cannot be converted, or why no data can be read if function is "". It
	// returns "" if there is no such problem.
	Warning(function string) string
}
