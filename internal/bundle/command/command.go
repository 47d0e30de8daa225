// Package command defines what clients and nodes exchange to run a one-off command, such as a database migration.
//
// A command belongs to the node that runs it, not to a connection. The client sends a Call again and again, and each
// reply is a Status with the next part of the output. Calls are idempotent, so one that is lost can be repeated, also
// through another node, and the command still runs at most once. All messages are JSON.
//
// Running a command gives access to a function's secrets. The user therefore signs the Request, and the node that runs it
// verifies the signature instead of trusting the node that forwarded it. The package starts no goroutines.
package command

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/perigee-edge/perigee"
)

// Limits of a command.
const (
	DefaultTimeout = time.Hour // also the limit of a release command
	MaxTimeout     = 24 * time.Hour
	MaxArgBytes    = 64 << 10
	MaxCallBytes   = 1 << 20

	// StartWindow is how long after its signing a Request can start a command.
	StartWindow = 5 * time.Minute
	// PollTime is how long a node holds a Call while there is no new output.
	PollTime = 10 * time.Second
)

// Request names a command on one node. Without Args, it can only follow or stop a command that has already started.
type Request struct {
	Cluster  perigee.ClusterID  `json:"cluster"`
	Node     perigee.NodeID     `json:"node"`
	ID       string             `json:"id"` // chosen at random by the client; for a release command, the revision's ID
	Function string             `json:"function"`
	Revision perigee.RevisionID `json:"revision,omitempty"`
	Args     []string           `json:"args,omitempty"`
	Timeout  time.Duration      `json:"timeout,omitempty"`
	Time     time.Time          `json:"time"` // when the command was signed, by the cluster's clock

	// The fields below need a container.
	Entrypoint []string `json:"entrypoint,omitempty"` // replaces the entry point; one empty word removes it
	Stdin      bool     `json:"stdin,omitempty"`      // further requests bring the command's standard input
	Input      *Input   `json:"input,omitempty"`      // is part of the request so that it is signed: input to a shell is code
}

// CheckArgs validates the words of a command.
func CheckArgs(args []string) error {
	switch all := strings.Join(args, " "); {
	case len(all) > MaxArgBytes:
		return fmt.Errorf("the command has %d bytes: use at most %d", len(all), MaxArgBytes)
	case strings.ContainsRune(all, 0) || strings.ToValidUTF8(all, "") != all:
		return errors.New("the command contains a NUL byte or is not UTF-8")
	}
	return nil
}

// Signed is a Request with the signature of a user's key.
type Signed struct {
	Request   []byte            `json:"request"`
	Key       ed25519.PublicKey `json:"key"`
	Signature []byte            `json:"signature"`
}

// signaturePrefix keeps the signature from being valid for anything else that the key signs.
const signaturePrefix = "perigee command v1\x00"

// Sign signs r.
func (r *Request) Sign(key ed25519.PrivateKey) (Signed, error) {
	b, err := json.Marshal(r)
	if err != nil {
		return Signed{}, err
	}
	return Signed{b, key.Public().(ed25519.PublicKey), ed25519.Sign(key, slices.Concat([]byte(signaturePrefix), b))}, nil
}

// Open verifies the signature and returns the request. The caller must check the permissions of s.Key.
func (s *Signed) Open() (*Request, error) {
	if len(s.Key) != ed25519.PublicKeySize || !ed25519.Verify(s.Key, slices.Concat([]byte(signaturePrefix), s.Request), s.Signature) {
		return nil, errors.New("the command's signature is invalid")
	}
	var r Request
	if err := json.Unmarshal(s.Request, &r); err != nil {
		return nil, fmt.Errorf("decode the command: %w", err)
	}
	if err := errors.Join(perigee.CheckLabel(r.ID), perigee.CheckLabel(r.Function), perigee.CheckLabel(string(r.Node)), CheckArgs(r.Args), CheckArgs(r.Entrypoint)); err != nil {
		return nil, fmt.Errorf("invalid command: %w", err)
	}
	if len(r.Args) > 0 && (r.Timeout <= 0 || r.Timeout > MaxTimeout) {
		return nil, fmt.Errorf("invalid timeout %v: use a positive duration of at most %v", r.Timeout, MaxTimeout)
	}
	return &r, nil
}

// Cursor is the part of a Call that changes while a client follows a command.
type Cursor struct {
	Start bool  `json:"start,omitempty"` // start the command if the node does not know it; set until the first reply
	From  int64 `json:"from,omitempty"`  // the number of output bytes that the client has
	Stop  bool  `json:"stop,omitempty"`
}

// Call starts, follows or stops a command.
type Call struct {
	Signed
	Cursor
}

// Info describes a command that a node has accepted.
type Info struct {
	ID       string             `json:"id"`
	Node     perigee.NodeID     `json:"node"`
	Function string             `json:"function"`
	Revision perigee.RevisionID `json:"revision"`
	Key      perigee.KeyID      `json:"key"`
	Summary  string             `json:"summary"`
	Release  bool               `json:"release,omitempty"`
	Started  time.Time          `json:"started"`

	Ended time.Time `json:"ended,omitzero"`  // zero while it runs
	Exit  int       `json:"exit"`            // the exit status, if it has ended without Error
	Error string    `json:"error,omitempty"` // why it ended without an exit status
}

// Handle returns the name by which users refer to the command.
func (i Info) Handle() string { return i.ID + "@" + string(i.Node) }

// Public returns i without the reason for a failure, which may quote the program and is subject to residency.
func (i Info) Public() Info {
	if i.Error != "" {
		i.Error = "the reason is shown only inside the function's residency"
	}
	return i
}

// Succeeded reports whether the command has exited with status 0.
func (i Info) Succeeded() bool { return !i.Ended.IsZero() && i.Exit == 0 && i.Error == "" }

// Status is the reply to a Call.
type Status struct {
	Info
	Output   []Chunk `json:"output,omitempty"`
	Next     int64   `json:"next"`               // Cursor.From of the next call
	Lost     int64   `json:"lost,omitempty"`     // bytes before Output that the node no longer has
	Withheld bool    `json:"withheld,omitempty"` // the output may not pass through the node that asked for it
	Done     bool    `json:"done,omitempty"`     // the command has ended, and no output follows

	InputParts int64 `json:"input_parts,omitempty"` // the number of parts that the node has, in the reply to an Input
}

// Chunk is a part of a command's output.
type Chunk struct {
	Stderr bool   `json:"stderr,omitempty"`
	Data   []byte `json:"data"`
}

// Refusal is a node's final answer to a Call. Any other error leaves it open whether the call arrived.
type Refusal string

func (r Refusal) Error() string { return string(r) }
