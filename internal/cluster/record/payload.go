package record

import (
	"crypto/ed25519"
	"path"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/perigee-edge/perigee"
)

// Kind names the type of a payload.
type Kind string

// Record kinds. Package gossip enforces who may write each; see docs/operate/security.md.
const (
	KindGenesis  Kind = "genesis"
	KindToken    Kind = "token"
	KindRedeem   Kind = "redeem"
	KindRevoke   Kind = "revoke"
	KindRegion   Kind = "region"
	KindRevision Kind = "revision"
	KindPointer  Kind = "pointer"
	KindWeb      Kind = "web"
	KindSecret   Kind = "secret"
	KindPurge    Kind = "purge"
	KindPrimary  Kind = "home"
	KindGood     Kind = "good"
	KindBackup   Kind = "backup"

	KindDomain      Kind = "domain"
	KindDomainState Kind = "domain-state"
)

// Payload is the content of a record. Each Kind has one payload type.
type Payload interface{ kind() Kind }

func (k Kind) newPayload() Payload {
	switch k {
	case KindGenesis:
		return new(Genesis)
	case KindToken:
		return new(Token)
	case KindRedeem:
		return new(Redeem)
	case KindRevoke:
		return new(Revoke)
	case KindRegion:
		return new(Region)
	case KindRevision:
		return new(Revision)
	case KindPointer:
		return new(Pointer)
	case KindWeb:
		return new(SharedTLSData)
	case KindSecret:
		return new(Secret)
	case KindPurge:
		return new(Purge)
	case KindPrimary:
		return new(Primary)
	case KindGood:
		return new(GoodRevision)
	case KindBackup:
		return new(Backup)
	case KindDomain:
		return new(Domain)
	case KindDomainState:
		return new(DomainState)
	}
	return nil
}

// Genesis is the first record of a new or restored cluster, and its root of trust. Tokens contain its digest, so that a
// joining node or user can authenticate the cluster.
type Genesis struct {
	Cluster  perigee.ClusterID `json:"cluster"`
	Domain   string            `json:"domain"`
	Operator ed25519.PublicKey `json:"operator"` // the initial operator key, which signs this record
	Root     []byte            `json:"root"`     // DER of the CA certificate that node certificates chain to
	WebRoot  []byte            `json:"web_root"` // DER of the CA certificate for hosts without a public name

	OperatorName string `json:"operator_name,omitempty"` // name of the Operator key

	// PreviousGenesis and Until are set after a restore. PreviousGenesis is the previous epoch's genesis record, and
	// Until is the latest timestamp in the backup. Later records of the previous epoch are invalid.
	PreviousGenesis []byte `json:"before,omitempty"`
	Until           HLC    `json:"until,omitempty"`
	// Drill marks a restored copy whose nodes must not affect the original cluster or any other service.
	Drill bool `json:"drill,omitempty"`
}

// TokenKind is the role that a token grants.
type TokenKind string

// The kinds of token.
const (
	TokenNode     TokenKind = "node"
	TokenDeploy   TokenKind = "deploy"
	TokenOperator TokenKind = "operator"
)

// Token is the public part of a token, signed by an operator. The secret part, an Ed25519 seed, exists only in the
// token string that the operator hands out.
type Token struct {
	Kind    TokenKind         `json:"kind"`
	Public  ed25519.PublicKey `json:"public"`
	Signer  perigee.NodeID    `json:"signer"`  // the only node that may redeem the token
	Expires int64             `json:"expires"` // Unix seconds
	Region  perigee.Region    `json:"region,omitempty"`
	Zone    string            `json:"zone,omitempty"`
	Labels  map[string]string `json:"labels,omitempty"`
	Roles   []perigee.Role    `json:"roles,omitempty"`
	Scope   Scope             `json:"scope"`
	Name    string            `json:"name,omitempty"` // name of the key that redeems the token
	// Renames makes the record assign Name to an existing key. Such a token is created expired, and its secret is
	// discarded. The latest one for a key wins.
	Renames perigee.KeyID `json:"renames,omitempty"`
}

// ExpiresAt returns the token's expiry time.
func (t *Token) ExpiresAt() time.Time { return time.Unix(t.Expires, 0) }

// Scope restricts a deploy key. Patterns use path.Match syntax, and an empty list allows everything.
type Scope struct {
	Functions  []string `json:"functions,omitempty"`
	Hosts      []string `json:"hosts,omitempty"`
	Placements []string `json:"placements,omitempty"` // locations in manifest syntax
	// PlacementOnly lets the key change where functions run, but not their code or secrets.
	PlacementOnly bool `json:"placement_only,omitempty"`
	// Accounts lists the billing accounts that the key's functions must use. See AllowsAccount for an empty list.
	Accounts []string `json:"accounts,omitempty"`
	// Containers lets the key run native code, which reaches the kernel of a node.
	Containers bool `json:"containers,omitempty"`
	// ProtectsContainers and ProtectsHosts are written only for nodes of 0.10. Without them, such a node lets the key change
	// a container's secrets, and add routes on the hosts of functions outside its scope.
	ProtectsContainers bool `json:"-" cbor:"protects_containers,omitempty"`
	ProtectsHosts      bool `json:"-" cbor:"protects_hosts,omitempty"`
}

// AllowsAccount reports whether the key may add functions to an account, and set and read its budgets. A scope that lists
// no accounts covers an account if it covers all of that account's functions.
func (s Scope) AllowsAccount(account string, d *perigee.Desired) bool {
	if len(s.Accounts) > 0 || len(s.Functions) == 0 || account == "" {
		return matchAny(s.Accounts, account)
	}
	for name, fn := range d.Functions {
		if fn.Live.Manifest.Account == account && !s.AllowsFunction(name) {
			return false
		}
	}
	return true
}

// AllowsBudget reports whether an account budget deployed by the key may stop a function of that account.
func (s Scope) AllowsBudget(account, function string) bool {
	return s.AllowsFunction(function) || (len(s.Accounts) > 0 && matchAny(s.Accounts, account))
}

// AllowsPlacement reports whether the scope matches every entry of the policy's residency, or every entry of its pin.
// A pin with exemptions does not count, because it lets responses be stored elsewhere. It compares names only, so the
// result does not depend on the region catalogue.
func (s Scope) AllowsPlacement(p *perigee.Policy) bool {
	within := func(list []string) bool {
		for _, place := range list {
			if !matchAny(s.Placements, place) {
				return false
			}
		}
		return len(list) > 0
	}

	if len(s.Placements) == 0 {
		return true
	}
	return within(p.Residency) || (within(p.Pin) && len(p.PinExempt) == 0)
}

// AllowsFunction reports whether the scope covers a function's name.
func (s Scope) AllowsFunction(name string) bool { return matchAny(s.Functions, name) }

// AllowsHost reports whether the scope covers a host that a manifest names.
func (s Scope) AllowsHost(host string) bool {
	suffix, isWildcard := strings.CutPrefix(host, "*")
	if !isWildcard {
		return matchAny(s.Hosts, host)
	}

	// The pattern must cover every label. One such as ?.example.com would match the asterisk as a character.
	return len(s.Hosts) == 0 || slices.ContainsFunc(s.Hosts, func(pattern string) bool {
		return strings.HasPrefix(pattern, "*") && matchAny([]string{pattern}, suffix)
	})
}

func matchAny(patterns []string, s string) bool {
	for _, p := range patterns {
		if ok, err := path.Match(p, s); ok && err == nil {
			return true
		}
	}
	return len(patterns) == 0
}

// Redeem binds a token to the key that used it. A signer node writes the record. The bearer's proof shows that the
// signer did not substitute a key of its own.
type Redeem struct {
	Token  perigee.KeyID     `json:"token"`          // ID of the token's public key
	Public ed25519.PublicKey `json:"public"`         // the new node's or user's key
	Node   perigee.NodeID    `json:"node,omitempty"` // the new node's name; empty for a user
	Proof  []byte            `json:"proof"`          // the token key's signature over RedeemMessage
	Chain  [][]byte          `json:"chain"`          // DER certificates of the signer, leaf first, without the root
}

// RedeemMessage returns the message that the bearer signs with the token's key.
func RedeemMessage(cluster perigee.ClusterID, public ed25519.PublicKey, node perigee.NodeID) []byte {
	b := append([]byte("perigee redeem v1\x00"), cluster...)
	b = append(append(b, 0), node...)
	return append(append(b, 0), public...)
}

// Revoke permanently revokes a node or a key.
type Revoke struct {
	Node perigee.NodeID `json:"node,omitempty"`
	Key  perigee.KeyID  `json:"key,omitempty"`
}

// Region adds a region to the catalogue, or replaces one.
type Region struct {
	Info perigee.RegionInfo `json:"info"`
}

// Revision is a version of a function.
type Revision struct {
	Manifest perigee.Manifest `json:"manifest"`
	Bundle   perigee.Digest   `json:"bundle"`
	Size     perigee.Bytes    `json:"size"`
	Commit   string           `json:"commit,omitempty"`
	Message  string           `json:"message,omitempty"`
}

// MaxNoteBytes limits the commit and the message of a revision.
const MaxNoteBytes = 200

// OneLine makes a commit or a message safe to print. Nodes shorten them instead of rejecting the record, because earlier
// releases accept it.
func OneLine(s string) string {
	s, _, _ = strings.Cut(strings.TrimSpace(s), "\n")
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			return ' '
		}
		return r
	}, s)
	if len(s) > MaxNoteBytes {
		s = strings.ToValidUTF8(s[:MaxNoteBytes-len("…")], "") + "…"
	}
	return strings.TrimSpace(s)
}

// RevisionID returns the short revision ID for a revision record's ID.
func RevisionID(id perigee.Digest) perigee.RevisionID { return perigee.RevisionID(id.Short()) }

// Pointer is a deployment: it sets a function's live revision or removes the function. The record's parents are the
// earlier deployments that it replaces.
type Pointer struct {
	Function string         `json:"function"`
	Revision perigee.Digest `json:"revision"` // ID of the revision record; zero removes the function
	// Placement, if set, overrides the manifest's placement for this deployment. It lets placement change without a new
	// bundle, and lets a rollback keep the current hard rules so that data never returns to a forbidden location. As a
	// separate record, it would have to be ordered against deploys in every merge.
	Placement *perigee.Policy `json:"placement,omitempty"`
	// Rollout is "all" to deploy to all nodes immediately, or empty for a staged rollout.
	Rollout string `json:"rollout,omitempty"`
	// Past lists up to MaxPast deployments that precede the record's parents, nearest first. Records listed here can be
	// garbage-collected.
	Past []perigee.Digest `json:"past,omitempty"`
	// Split, if set, sends a share of the clients to another revision.
	Split *Split `json:"split,omitempty"`
	// EndsPreview marks the removal of a preview, whose state is deleted at once instead of being retained.
	EndsPreview bool `json:"ends_preview,omitempty"`
	// TakesDomains lets an operator's deployment add routes on hosts that are other functions' domains.
	TakesDomains bool `json:"takes_domains,omitempty"`
	// Removed is set only in a removal. The function's data outlives its revisions, so its restrictions must too.
	Removed *Restrictions `json:"removed,omitempty"`
}

// Restrictions are the placement and the privacy that a function had when it was removed.
type Restrictions struct {
	Placement   perigee.Policy  `json:"placement"` // from the manifest
	Override    *perigee.Policy `json:"override,omitempty"`
	Private     bool            `json:"private,omitempty"`
	Unpublished bool            `json:"unpublished,omitempty"`

	PasswordSecret string `json:"password_secret,omitempty"`
}

// RestrictionsOf returns the restrictions of a function, or nil if it has none.
func RestrictionsOf(fn *perigee.Function) *Restrictions {
	m := &fn.Live.Manifest
	p := &m.Placement
	hasHardRules := len(p.Residency)+len(p.Pin)+len(p.Forbid)+len(p.Callers) > 0
	runsAnywhere := fn.Placement == nil && !hasHardRules
	isPublic := !m.Private && !m.Unpublished && m.PasswordSecret == ""
	if runsAnywhere && isPublic {
		return nil
	}
	return &Restrictions{
		Placement:      *p,
		Override:       fn.Placement,
		Private:        m.Private,
		Unpublished:    m.Unpublished,
		PasswordSecret: m.PasswordSecret,
	}
}

// Function returns a function that has nothing but a name and the restrictions.
func (r *Restrictions) Function(name string) *perigee.Function {
	m := perigee.Manifest{
		Name:           name,
		Placement:      r.Placement,
		Private:        r.Private,
		Unpublished:    r.Unpublished,
		PasswordSecret: r.PasswordSecret,
	}
	return &perigee.Function{Name: name, Live: &perigee.Revision{Manifest: m}, Placement: r.Override}
}

// MaxPast is the maximum number of earlier deployments that Pointer.Past may list.
const MaxPast = 64

// SharedTLSData is TLS data shared between nodes: a certificate with its key, an ACME account, the history of certificate orders,
// or session ticket keys. An issuer node writes it. The latest record for each Item and Name wins.
type SharedTLSData struct {
	Item    perigee.WebItem `json:"item"`
	Name    string          `json:"name"`    // host or wildcard (certificate, orders), directory URL (account), host or "*" (tickets)
	Version uint64          `json:"version"` // authenticated with the envelope, to prevent substitution
	Expires int64           `json:"expires"` // Unix seconds; 0 = never
	Sealed  []byte          `json:"sealed"`  // an encoded identity.Envelope
	Chain   [][]byte        `json:"chain"`   // DER certificates of the issuer, leaf first, without the root
}

// Secret is the value of a function's secret. The author encrypts it for the nodes that may run the function. The
// latest record wins.
type Secret struct {
	Function string `json:"function"`
	Name     string `json:"name"`
	Sealed   []byte `json:"sealed,omitempty"` // identity.Envelope whose version is the record's HLC; empty deletes the secret
	Pause    *Pause `json:"pause,omitempty"`  // set if the record is no secret, but carries a Pause
}

// Purge invalidates the matching responses that a gateway cached before it received the record. It supersedes earlier
// purges with the same match.
type Purge struct {
	perigee.PurgeMatch
}

// Primary declares the signing node to be the primary for a function's key-value storage. The highest Number wins.
type Primary struct {
	Function string         `json:"function"`
	Number   uint64         `json:"number"`
	Standby  perigee.NodeID `json:"standby,omitempty"` // the node that keeps a replica, if any
	Chain    [][]byte       `json:"chain"`             // DER certificates of the node, leaf first, without the root

	Cell  uint16                `json:"cell,omitempty"`  // the further cell that the claim is for
	Cells *perigee.CellRegistry `json:"cells,omitempty"` // the further cells that cell 0 has committed

	// ClosedAt turns the claim into the marker of a deleted group, which has closed at this index of its log.
	ClosedAt uint64 `json:"closed_at,omitempty"`
}

// GoodRevision is a node's statement that an earlier revision of a function worked. Replicas keep that revision however
// many others are deployed after it. The latest record for each Function and value of Served wins.
type GoodRevision struct {
	Function string         `json:"function"`
	Revision perigee.Digest `json:"revision"`         // ID of the revision record
	Served   bool           `json:"served,omitempty"` // it served requests well; otherwise it only passed its canary, perhaps without any
	Chain    [][]byte       `json:"chain"`            // DER certificates of the node, leaf first, without the root
}

// Backup switches continuous backup to an S3 service on or off. The latest record for each Service wins.
type Backup struct {
	Service   string         `json:"service"`             // a name in the nodes' s3_services
	Region    perigee.Region `json:"region,omitempty"`    // the region in which the service keeps its data
	Retention int64          `json:"retention,omitempty"` // the period in seconds; 0 switches the backup off
	// Interval is the time between two uploads of a function's changes, in seconds. 0 stands for MinBackupInterval.
	Interval int64 `json:"interval,omitempty"`
	// LastRetention is the period before the backup was switched off. Resuming with a shorter one would delete backups.
	LastRetention int64 `json:"last_retention,omitempty"`
	// PruneFrom is the Unix time before which nothing expires. 0 stands for BackupGrace after the time of the record, which
	// leaves time to correct a Retention that is too short.
	PruneFrom int64 `json:"prune_from,omitempty"`
	// Resolves, unless it is 0, prefers this cluster's data to other epochs and to the histories up to this number.
	Resolves int `json:"resolves,omitempty"`
	// Secrets includes secret values and imported certificates.
	Secrets bool `json:"secrets,omitempty"`
	// Genesis is the ID of the cluster's genesis record. It lets the author's key recognize the cluster at the destination.
	Genesis perigee.Digest `json:"genesis"`
}

// BackupGrace is the delay before a shorter retention period deletes anything.
const BackupGrace = 24 * time.Hour

// Limits of Backup.Interval. Changes wait in a log of bounded size, and a longer interval would save only cents.
const (
	MinBackupInterval = time.Second
	MaxBackupInterval = time.Minute
)

// Limits of Backup.Retention.
const (
	MinBackupRetention = time.Hour
	MaxBackupRetention = 3650 * 24 * time.Hour
)

func (*Backup) kind() Kind        { return KindBackup }
func (*GoodRevision) kind() Kind  { return KindGood }
func (*Primary) kind() Kind       { return KindPrimary }
func (*Purge) kind() Kind         { return KindPurge }
func (*Secret) kind() Kind        { return KindSecret }
func (*SharedTLSData) kind() Kind { return KindWeb }
func (*Genesis) kind() Kind       { return KindGenesis }
func (*Token) kind() Kind         { return KindToken }
func (*Redeem) kind() Kind        { return KindRedeem }
func (*Revoke) kind() Kind        { return KindRevoke }
func (*Region) kind() Kind        { return KindRegion }
func (*Revision) kind() Kind      { return KindRevision }
func (*Pointer) kind() Kind       { return KindPointer }
