package node

import (
	"context"
	"crypto/ed25519"
	"io"
	"net/http"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/node/admin"
	"github.com/perigee-edge/perigee/node/join"
	"github.com/perigee-edge/perigee/node/webcert"
)

// This file re-exports names from the subpackages, where they are documented.

// Aliases for the types of package admin.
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
	Passing          = admin.Passthrough
	Person           = admin.UserClient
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

// Aliases for the constants of package admin.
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

// Aliases for the types of package join.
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

// DefaultDomain is [join.DefaultDomain].
const DefaultDomain = join.DefaultDomain

// ErrSuperseded is returned by Run when the cluster was restored from a backup, without this node.
var ErrSuperseded = join.ErrSuperseded

// Follow calls [join.Follow].
func Follow(ctx context.Context, addrs []string, genesis []byte) ([]byte, error) {
	return join.Follow(ctx, addrs, genesis)
}

// Found creates (founds) a new cluster and writes the data directory of its first node. It does not start the node.
func Found(cfg FoundConfig) (*Founded, error) { return join.Create(cfg, time.Now()) }

// Join calls [join.Join].
func Join(ctx context.Context, cfg JoinConfig) (perigee.NodeClaims, error) {
	return join.Join(ctx, cfg)
}

// Login calls [join.Login].
func Login(ctx context.Context, token identity.Token) (*LoggedIn, error) {
	return join.Login(ctx, token)
}

// ReadBackup calls [join.ReadBackup].
func ReadBackup(r io.Reader) (*Backup, error) { return join.ReadBackup(r) }

// Restore calls [join.Restore].
func Restore(ctx context.Context, cfg RestoreConfig) (*Restored, error) {
	return join.Restore(ctx, cfg)
}

// IsPublicHost calls [webcert.IsPublicHost].
func IsPublicHost(host string) bool { return webcert.IsPublicHost(host) }

// ErrNotFound is [admin.ErrNotFound].
var ErrNotFound = admin.ErrNotFound

// Dial calls [admin.Dial].
func Dial(ctx context.Context, addrs []string, key ed25519.PrivateKey, genesis []byte) (p *Person, close func(), err error) {
	return admin.Dial(ctx, addrs, key, genesis)
}

// NewClient calls [admin.NewClient].
func NewClient(rt http.RoundTripper, name string) *Client { return admin.NewClient(rt, name) }

// NewPerson calls [admin.NewUserClient].
func NewPerson(c *Client, key ed25519.PrivateKey, genesis []byte) (*Person, error) {
	return admin.NewUserClient(c, key, genesis)
}

// NewSocketClient calls [admin.NewSocketClient].
func NewSocketClient(path string) *Client { return admin.NewSocketClient(path) }

// SocketPath calls [admin.SocketPath].
func SocketPath(path string) string { return admin.SocketPath(path) }
