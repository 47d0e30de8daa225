package node

import (
	"context"
	"crypto/ed25519"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/webcert"
)

// This file is the face of the package for programs that use it: names whose things are in packages below this
// one. Documentation is there.

// These types are those of package admin.
type (
	Ack              = admin.Ack
	CertImport       = admin.CertImport
	CertStatus       = admin.CertStatus
	Client           = admin.Client
	StartError       = admin.StartError
	DeployEvent      = admin.DeployEvent
	DeployOptions    = admin.DeployOptions
	Deployed         = admin.Deployed
	FunctionStatus   = admin.FunctionStatus
	Holder           = admin.Holder
	LogEvent         = admin.LogEvent
	LogLine          = admin.LogLine
	LogsQuery        = admin.LogsQuery
	NodeStatus       = admin.NodeStatus
	Passing          = admin.Passing
	Person           = admin.Person
	Placed           = admin.Placed
	Replaced         = admin.Replaced
	RevisionStatus   = admin.RevisionStatus
	RouteExplanation = admin.RouteExplanation
	SecretStatus     = admin.SecretStatus
	Status           = admin.Status
	TokenSpec        = admin.TokenSpec
	TokenStatus      = admin.TokenStatus
	Usage            = admin.Usage
	UsageNode        = admin.UsageNode
	WhatIf           = admin.WhatIf
)

// These constants are those of package admin.
const (
	NoRevision        = admin.NoRevision
	PlacementKeep     = admin.PlacementKeep
	PlacementManifest = admin.PlacementManifest
	RevisionConflict  = admin.RevisionConflict
	RevisionKept      = admin.RevisionKept
	RevisionLive      = admin.RevisionLive
	RevisionOld       = admin.RevisionOld
	StepAdmitted      = admin.StepAdmitted
	StepAnswered      = admin.StepAnswered
	StepCopied        = admin.StepCopied
	StepRecorded      = admin.StepRecorded
	StepWaiting       = admin.StepWaiting
)

// These types are those of package join.
type (
	Backup        = join.Backup
	Dir           = join.Dir
	FoundConfig   = join.FoundConfig
	Founded       = join.Founded
	JoinConfig    = join.JoinConfig
	LoggedIn      = join.LoggedIn
	RestoreConfig = join.RestoreConfig
	Restored      = join.Restored
)

// DefaultDomain is that of package join.
const DefaultDomain = join.DefaultDomain

// ErrSuperseded is returned by Run when the cluster was restored from a backup, without this node.
var ErrSuperseded = join.ErrSuperseded

// Follow is that of package join.
func Follow(ctx context.Context, addrs []string, genesis []byte) ([]byte, error) {
	return join.Follow(ctx, addrs, genesis)
}

// Found makes a new cluster with one node, this directory's, and starts nothing.
func Found(cfg FoundConfig) (*Founded, error) { return join.Create(cfg, time.Now()) }

// Join is that of package join.
func Join(ctx context.Context, cfg JoinConfig) (perigee.NodeClaims, error) {
	return join.Join(ctx, cfg)
}

// Login is that of package join.
func Login(ctx context.Context, token identity.Token) (*LoggedIn, error) {
	return join.Login(ctx, token)
}

// ReadBackup is that of package join.
func ReadBackup(r io.Reader) (*Backup, error) { return join.ReadBackup(r) }

// Restore is that of package join.
func Restore(ctx context.Context, cfg RestoreConfig) (*Restored, error) {
	return join.Restore(ctx, cfg)
}

// IsPublicHost is that of package webcert.
func IsPublicHost(host string) bool { return webcert.IsPublicHost(host) }

// ErrNotFound is that of package admin.
var ErrNotFound = admin.ErrNotFound

// Dial is that of package admin.
func Dial(ctx context.Context, addrs []string, key ed25519.PrivateKey, genesis []byte) (p *Person, close func(), err error) {
	return admin.Dial(ctx, addrs, key, genesis)
}

// NewClient is that of package admin.
func NewClient(rt http.RoundTripper, name string) *Client { return admin.NewClient(rt, name) }

// NewPerson is that of package admin.
func NewPerson(c *Client, key ed25519.PrivateKey, genesis []byte) (*Person, error) {
	return admin.NewPerson(c, key, genesis)
}

// NewSocketClient is that of package admin.
func NewSocketClient(path string) *Client { return admin.NewSocketClient(path) }

// SocketPath is that of package admin.
func SocketPath(path string) string { return admin.SocketPath(path) }
