package gossip

import (
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/record"
)

// Paths of the control protocol. Each accepts a POST with one message and responds with one message.
const (
	pathSync = "/gossip/sync"
	pathRows = "/gossip/rows"
	pathIDs  = "/gossip/ids"
	pathGet  = "/gossip/get"
	pathPush = "/gossip/push"
)

const (
	wireVersion = 2
	// maxMessage limits the size of requests and responses. Batches stop at maxBatch, which leaves room for one more
	// record or status.
	maxMessage = 8 << 20
	maxBatch   = 4 << 20
	maxItems   = 1024      // maximum records, and statuses, per message
	maxIDs     = 64 << 10  // maximum record IDs per response (2 MiB)
	maxNodes   = 4096      // maximum cluster size
	maxRowSize = 256 << 10 // size limit of a node status, enough for MaxRevisions and all other fields

	// MaxRevisions is the number of revisions that fit in a node status when all other fields are at their limits.
	MaxRevisions = 14_000
)

// statusVersion identifies one version of a node's status.
type statusVersion struct {
	_           struct{} `cbor:",toarray"`
	Node        perigee.NodeID
	Incarnation uint64
	Seq         uint64
}

func versionOf(r *perigee.Row) statusVersion {
	return statusVersion{Node: r.Node, Incarnation: r.Incarnation, Seq: r.Seq}
}

// newer reports whether m is a later version than old.
func (m statusVersion) newer(old statusVersion) bool {
	return m.Incarnation > old.Incarnation || m.Incarnation == old.Incarnation && m.Seq > old.Seq
}

// syncRequest starts anti-entropy with digests of the sender's state.
type syncRequest struct {
	Version uint8          `json:"v"`
	Root    perigee.Digest `json:"root"`
	Rows    perigee.Digest `json:"rows"` // digest of all status versions
}

// syncResponse details the parts of the responder's state whose digests differ.
type syncResponse struct {
	Version uint8           `json:"v"`
	Node    perigee.NodeID  `json:"node"`
	Now     int64           `json:"now"` // Unix milliseconds
	Root    perigee.Digest  `json:"root"`
	Sums    []byte          `json:"sums,omitempty"`  // the 256 bucket digests, when the roots differ
	Marks   []statusVersion `json:"marks,omitempty"` // all status versions, when their digests differ
}

// statusRequest delivers node statuses and requests those of the listed nodes.
type statusRequest struct {
	Version uint8            `json:"v"`
	Nodes   []perigee.NodeID `json:"nodes,omitempty"`
	Rows    [][]byte         `json:"rows,omitempty"`
}

// statusResponse contains the requested statuses that fit. The next sync fetches the rest.
type statusResponse struct {
	Rows [][]byte `json:"rows"`
}

// idsRequest requests the record IDs in the given Merkle buckets.
type idsRequest struct {
	Version uint8  `json:"v"`
	Buckets []byte `json:"buckets"`         // bucket numbers
	After   []byte `json:"after,omitempty"` // pagination cursor for the first bucket
}

// idsResponse contains the concatenated IDs of each requested bucket, in order. Trailing buckets are omitted if they do
// not fit. A bucket with maxIDs entries may have further pages.
type idsResponse struct {
	IDs [][]byte `json:"ids"`
}

// getRequest requests records by ID.
type getRequest struct {
	Version uint8  `json:"v"`
	IDs     []byte `json:"ids"`
}

// getResponse contains the requested records that fit. The caller requests the rest again.
type getResponse struct {
	Records [][]byte `json:"records"`
}

// pushRequest delivers records and node statuses.
type pushRequest struct {
	Version uint8    `json:"v"`
	Records [][]byte `json:"records,omitempty"`
	Rows    [][]byte `json:"rows,omitempty"`
	Reach   Reach    `json:"reach,omitempty"` // how far the receiver should forward new data
}

// pushResponse lists the pushed records that are now on the receiver's disk.
type pushResponse struct {
	Held []byte `json:"held"`
}

// Message is a request or response of the gossip protocol.
type Message interface {
	check() error
}

// pathOf returns the URL path for a request.
func pathOf(ask Message) string {
	switch ask.(type) {
	case *syncRequest:
		return pathSync
	case *statusRequest:
		return pathRows
	case *idsRequest:
		return pathIDs
	case *getRequest:
		return pathGet
	}
	return pathPush
}

// newRequest returns an empty request of the type that path accepts, or nil if the path is unknown.
func newRequest(path string) Message {
	switch path {
	case pathSync:
		return &syncRequest{}
	case pathRows:
		return &statusRequest{}
	case pathIDs:
		return &idsRequest{}
	case pathGet:
		return &getRequest{}
	case pathPush:
		return &pushRequest{}
	}
	return nil
}

func newResponse(path string) Message {
	switch path {
	case pathSync:
		return &syncResponse{}
	case pathRows:
		return &statusResponse{}
	case pathIDs:
		return &idsResponse{}
	case pathGet:
		return &getResponse{}
	}
	return &pushResponse{}
}

// Size returns the encoded size of a message in bytes, excluding transport overhead.
func Size(m Message) int {
	b, _ := encode(m)
	return len(b)
}

func encode(m Message) ([]byte, error) {
	b, err := record.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", m, err)
	}
	if len(b) > maxMessage {
		return nil, fmt.Errorf("encode %T: %d bytes, the limit is %d", m, len(b), maxMessage)
	}
	return b, nil
}

// decode reads a message and checks its bounds.
func decode(b []byte, m Message) error {
	if len(b) > maxMessage {
		return fmt.Errorf("decode %T: %d bytes, the limit is %d", m, len(b), maxMessage)
	}
	if err := record.Unmarshal(b, m); err != nil {
		return fmt.Errorf("decode %T: %w", m, err)
	}
	if err := m.check(); err != nil {
		return fmt.Errorf("decode %T: %w", m, err)
	}
	return nil
}

var errTooMany = errors.New("a list is longer than the protocol allows")

func checkVersion(v uint8) error {
	if v != wireVersion {
		return fmt.Errorf("protocol version %d, this release speaks %d", v, wireVersion)
	}
	return nil
}

func (m *syncRequest) check() error { return checkVersion(m.Version) }

func (m *syncResponse) check() error {
	if len(m.Marks) > maxNodes {
		return errTooMany
	}
	if n := len(m.Sums); n != 0 && n != buckets*len(perigee.Digest{}) {
		return fmt.Errorf("invalid bucket digest list of %d bytes", n)
	}
	return checkVersion(m.Version)
}

func (m *statusRequest) check() error {
	if len(m.Nodes) > maxNodes || len(m.Rows) > maxItems {
		return errTooMany
	}
	return checkVersion(m.Version)
}

func (m *statusResponse) check() error {
	if len(m.Rows) > maxItems {
		return errTooMany
	}
	return nil
}

func (m *idsRequest) check() error {
	if len(m.Buckets) > buckets {
		return errTooMany
	}
	return checkVersion(m.Version)
}

func (m *idsResponse) check() error {
	if len(m.IDs) > buckets {
		return errTooMany
	}
	total := 0
	for _, b := range m.IDs {
		if len(b)%len(perigee.Digest{}) != 0 {
			return fmt.Errorf("invalid record ID list of %d bytes", len(b))
		}
		total += len(b) / len(perigee.Digest{})
	}
	if total > maxIDs {
		return errTooMany
	}
	return nil
}

func (m *getRequest) check() error {
	if len(m.IDs)%len(perigee.Digest{}) != 0 {
		return fmt.Errorf("invalid record ID list of %d bytes", len(m.IDs))
	}
	if len(m.IDs)/len(perigee.Digest{}) > maxItems {
		return errTooMany
	}
	return checkVersion(m.Version)
}

func (m *getResponse) check() error {
	if len(m.Records) > maxItems {
		return errTooMany
	}
	return nil
}

func (m *pushRequest) check() error {
	if len(m.Records) > maxItems || len(m.Rows) > maxItems {
		return errTooMany
	}
	if m.Reach > ReachAll {
		return fmt.Errorf("invalid forwarding scope %d", m.Reach)
	}
	return checkVersion(m.Version)
}

func (m *pushResponse) check() error {
	if len(m.Held)%len(perigee.Digest{}) != 0 || len(m.Held)/len(perigee.Digest{}) > maxItems {
		return errTooMany
	}
	return nil
}

// NewPush returns a push request for the given records and node statuses.
func NewPush(records, rows [][]byte, reach Reach) Message {
	return &pushRequest{Version: wireVersion, Records: records, Rows: rows, Reach: reach}
}
