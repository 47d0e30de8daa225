package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/gossip"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
	"github.com/perigee-edge/perigee/node/peercall"
	"github.com/perigee-edge/perigee/placement"
)

// Secrets decrypts the function secrets that this node may read. The client that sets a secret encrypts it for the
// nodes that the hard placement rules allow at that time. A node that becomes eligible later asks a peer for the
// envelope key. The peer checks the node's certificate against the current rules and re-encrypts the key for it.
// Received keys are stored in encrypted form, and plaintext values stay in memory.
//
//	POST /secrets/{function}/{name}/{version} -> the envelope key, encrypted for the requesting node
type Secrets struct {
	self             *identity.Node
	gossip           *gossip.Gossip
	controlTransport func(perigee.NodeID) http.RoundTripper
	keyDir           string // stores the keys received from peers
	log              *slog.Logger
	passwords        *passwordDigests

	mu        sync.Mutex // guards decrypted
	decrypted map[secretVersionID]string
}

type secretVersionID struct {
	function, name string
	version        uint64
}

const (
	secretKeyFetchTimeout    = 3 * time.Second // timeout per peer
	secretPropagationTimeout = 2 * time.Second // time for a new version to propagate
	maxWrappedKeyBytes       = 1 << 10         // size limit for an encrypted key, which has 80 bytes
	maxKeyFilesBeforeCleanup = 1024            // above this count, the key files of removed secrets are deleted
)

// NewSecrets returns a Secrets that stores the keys received from peers in dir.
func NewSecrets(self *identity.Node, g *gossip.Gossip, control func(perigee.NodeID) http.RoundTripper, dir string, log *slog.Logger) *Secrets {
	s := &Secrets{
		self:             self,
		gossip:           g,
		controlTransport: control,
		keyDir:           dir,
		log:              log,
		passwords:        newPasswordDigests(),
		decrypted:        map[secretVersionID]string{},
	}
	s.Leave(g.View().Desired)
	return s
}

// Leave deletes the values and key files of functions that may no longer run on this node. If there are many key files,
// it also deletes those of removed secrets.
func (s *Secrets) Leave(d *perigee.Desired) {
	s.passwords.dropUnneeded(d, s.self.Claims())

	outside := func(function string) bool {
		users := d.SecretUsers(function)
		_, ok := mayRunAny(users, s.self.Claims(), d.Regions)
		return !ok && len(users) > 0 // without users, keep the keys in case the function is deployed again
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.decrypted, func(k secretVersionID, _ string) bool { return outside(k.function) })
	files, err := os.ReadDir(s.keyDir)
	for _, f := range files {
		function, name, _ := strings.Cut(strings.TrimPrefix(f.Name(), osfile.TempPrefix), ".")
		if outside(function) || (len(files) >= maxKeyFilesBeforeCleanup && d.Secrets[function][name] == nil) {
			err = errors.Join(err, os.Remove(filepath.Join(s.keyDir, f.Name())))
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.log.Warn("failed to delete the keys of secrets that are no longer allowed on this node", "err", err)
	}
}

// mayRunAny reports whether a node may run one of the functions. If not, it returns a rule that excludes the node.
func mayRunAny(functions []*perigee.Function, node perigee.NodeClaims, regions *perigee.Regions) (rule string, ok bool) {
	for _, fn := range functions {
		if rule, ok = placement.Allowed(fn.Policy(), node, regions); ok {
			break
		}
	}
	return rule, ok
}

// secretVersions returns a string that identifies the current versions of a manifest's secrets, or "" if it has none.
func secretVersions(d *perigee.Desired, m *perigee.Manifest) string {
	var b strings.Builder
	for _, name := range m.Secrets {
		fmt.Fprintf(&b, "%s=", name)
		if _, e := d.SecretFor(m, name); e != nil {
			fmt.Fprintf(&b, "%d", e.Version)
		}
		b.WriteByte(' ')
	}
	return b.String()
}

// guestEnv returns a guest's environment: the manifest's variables and the secret values.
func (s *Secrets) guestEnv(ctx context.Context, m *perigee.Manifest) (map[string]string, error) {
	if len(m.Secrets) == 0 {
		return m.Env, nil
	}
	env := make(map[string]string, len(m.Env)+len(m.Secrets))
	maps.Copy(env, m.Env)
	for _, name := range m.Secrets {
		v, err := s.valueFor(ctx, m, name)
		if err != nil {
			return nil, err
		}
		env[name] = v
	}
	return env, nil
}

// Value returns the value of a function's secret.
func (s *Secrets) Value(ctx context.Context, function, name string) (string, error) {
	if fn := s.gossip.View().Desired.Functions[function]; fn != nil {
		return s.valueFor(ctx, &fn.Live.Manifest, name)
	}
	return s.valueFor(ctx, &perigee.Manifest{Name: function}, name)
}

// valueFor returns a secret's value. Peers may already have a newer version than this node, so after a failure it waits
// briefly for the next version.
func (s *Secrets) valueFor(ctx context.Context, m *perigee.Manifest, name string) (v string, err error) {
	err = fmt.Errorf("secret %s has no value: set it with `perigee secret set %s %s`", name, m.Name, name)
	tried := uint64(0)
	peercall.Await(ctx, s.gossip, secretPropagationTimeout, func() bool {
		if owner, e := s.gossip.View().Desired.SecretFor(m, name); e != nil && e.Version != tried {
			tried = e.Version
			v, err = s.decrypt(ctx, owner, e)
		}
		return err == nil
	})
	return v, err
}

// decrypt decrypts a secret, fetching its key from a peer if necessary.
func (s *Secrets) decrypt(ctx context.Context, function string, e *perigee.Secret) (string, error) {
	key := secretVersionID{function, e.Name, e.Version}
	s.mu.Lock()
	v, ok := s.decrypted[key]
	s.mu.Unlock()
	if ok {
		return v, nil
	}
	env, err := s.envelope(ctx, function, e)
	if err != nil {
		return "", fmt.Errorf("secret %s of %s: %w", e.Name, function, err)
	}
	text, err := s.self.Unseal(env, identity.SecretContext(s.self.Cluster(), function, e.Name, e.Version))
	if err != nil {
		return "", err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	isOlderVersion := func(k secretVersionID, _ string) bool { return k.function == function && k.name == e.Name }
	maps.DeleteFunc(s.decrypted, isOlderVersion)
	s.decrypted[key] = string(text)
	return string(text), nil
}

// StoredEnvelope returns a secret's envelope, with the key that this node has received from a peer, if any. It asks no peer.
func (s *Secrets) StoredEnvelope(function string, e *perigee.Secret) (*identity.Envelope, error) {
	env, err := identity.ParseEnvelope(e.Sealed)
	if err != nil || env.SealedTo(s.self.Claims().ID) {
		return env, err
	}
	if b, err := os.ReadFile(filepath.Join(s.keyDir, function+"."+e.Name)); err == nil {
		if version, wrap, ok := strings.Cut(string(b), "\n"); ok && version == strconv.FormatUint(e.Version, 10) {
			return env.WithRecipient(identity.WrappedKey{Node: s.self.Claims().ID, Key: []byte(wrap)}), nil
		}
	}
	return env, nil
}

// envelope returns a secret's envelope with a key that this node can decrypt.
func (s *Secrets) envelope(ctx context.Context, function string, e *perigee.Secret) (*identity.Envelope, error) {
	env, err := s.StoredEnvelope(function, e)
	if err != nil || env.SealedTo(s.self.Claims().ID) {
		return env, err
	}
	file := filepath.Join(s.keyDir, function+"."+e.Name)
	wrap, err := s.fetchKey(ctx, function, e, env)
	if err != nil {
		return nil, err
	}
	env = env.WithRecipient(identity.WrappedKey{Node: s.self.Claims().ID, Key: wrap})
	if _, err := s.self.Unseal(env, identity.SecretContext(s.self.Cluster(), function, e.Name, e.Version)); err != nil {
		return nil, err // the peer sent a wrong key
	}
	s.saveKey(file, e.Version, wrap)
	return env, nil
}

// FetchKeys obtains the keys of all of a function's secrets without decrypting them. A replica needs them even while it does
// not run the function, because the nodes that have them may be removed. A failure matters only to a load, which tries again.
func (s *Secrets) FetchKeys(ctx context.Context, m *perigee.Manifest) {
	ctx, cancel := context.WithTimeout(ctx, secretKeyFetchTimeout)
	defer cancel()

	d := s.gossip.View().Desired
	for _, name := range slices.Concat(m.SecretNames(), slices.Collect(maps.Keys(d.Secrets[m.Name]))) {
		owner, e := d.SecretFor(m, name)
		if e == nil {
			continue
		}
		if _, err := s.envelope(ctx, owner, e); err != nil {
			s.log.Debug("failed to fetch a secret's key", "function", m.Name, "secret", name, "err", err)
		}
	}
}

// saveKey saves a key received from a peer, which may be down when this node restarts. A write error does not prevent
// the function from running.
func (s *Secrets) saveKey(file string, version uint64, wrap []byte) {
	err := os.MkdirAll(s.keyDir, 0o700)
	if err == nil {
		err = osfile.WriteAtomic(file, append([]byte(strconv.FormatUint(version, 10)+"\n"), wrap...))
	}
	if err != nil {
		s.log.Warn("failed to store a secret's key: it must be fetched from another node again after a restart", "file", file, "err", err)
	}
}

// fetchKey requests an envelope key from peers, trying the original recipients before the function's other
// replicas.
func (s *Secrets) fetchKey(ctx context.Context, function string, e *perigee.Secret, env *identity.Envelope) ([]byte, error) {
	v := s.gossip.View()
	var first, rest []perigee.NodeID
	for _, p := range v.Observed.ByID() {
		switch {
		case p.ID == s.self.Claims().ID || (p.State != perigee.NodeAlive && p.State != perigee.NodeSuspect):
		case env.SealedTo(p.ID):
			first = append(first, p.ID)
		case isReplica(v, function, p):
			rest = append(rest, p.ID)
		}
	}
	errs := []error{errors.New("the secret is encrypted for other nodes, and none of them provided it: set it again, or " +
		"start any of them that is down")}
	for _, id := range append(first, rest...) {
		wrap, err := s.fetchKeyFrom(ctx, id, function, e)
		if err == nil {
			return wrap, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", id, err))
	}
	return nil, errors.Join(errs...)
}

func isReplica(v *perigee.View, function string, p *perigee.Peer) bool {
	isStored := func(r *perigee.Revision) bool { return p.Revisions[r.ID] >= perigee.Held }
	return slices.ContainsFunc(v.Desired.SecretUsers(function), func(fn *perigee.Function) bool {
		return isStored(fn.Live) || slices.ContainsFunc(fn.Kept, isStored)
	})
}

func (s *Secrets) fetchKeyFrom(ctx context.Context, id perigee.NodeID, function string, e *perigee.Secret) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, secretKeyFetchTimeout)
	defer cancel()
	url := fmt.Sprintf("http://perigee/secrets/%s/%s/%d", function, e.Name, e.Version)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := s.controlTransport(id).RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New(peercall.ErrorText(resp.Body))
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxWrappedKeyBytes))
}

// Serve sends a secret's key to a peer that may run the function.
func (s *Secrets) Serve(w http.ResponseWriter, r *http.Request) {
	peer, ok := peercall.PeerOf(r)
	if !ok {
		http.Error(w, "only cluster nodes may request secrets", http.StatusForbidden)
		return
	}
	wrap, err := s.wrapKeyFor(peer, r.PathValue("function"), r.PathValue("name"), r.PathValue("version"))
	if err != nil {
		s.log.Warn("refused to share a secret's key", "peer", peer.ID, "function", r.PathValue("function"), "err", err)
		http.Error(w, err.Error(), http.StatusForbidden)
		return
	}
	w.Write(wrap.Key)
}

func (s *Secrets) wrapKeyFor(peer perigee.NodeClaims, function, name, version string) (none identity.WrappedKey, err error) {
	v := s.gossip.View()
	users, e := v.Desired.SecretUsers(function), v.Desired.Secrets[function][name]
	switch {
	case len(users) == 0 || e == nil || strconv.FormatUint(e.Version, 10) != version:
		return none, errors.New("function, secret or secret version not found on this node")
	case v.Desired.Revoked[peer.ID]:
		return none, fmt.Errorf("%s was removed from the cluster", peer.ID)
	}
	if rule, ok := mayRunAny(users, peer, v.Desired.Regions); !ok {
		return none, fmt.Errorf("%s in %s may not run %s: %s", peer.ID, peer.Region, function, rule)
	}
	p := v.Observed.Nodes[peer.ID]
	if p == nil || len(p.Sealing) == 0 {
		return none, fmt.Errorf("the public encryption key of node %s has not reached this node yet", peer.ID)
	}
	env, err := s.StoredEnvelope(function, e)
	if err != nil {
		return none, err
	}
	return s.self.Rewrap(env, identity.SecretContext(s.self.Cluster(), function, name, e.Version), identity.Recipient{Node: peer.ID, Key: p.Sealing})
}

// dropStaleValues drops the cached values of removed or changed secrets.
func (s *Secrets) dropStaleValues(d *perigee.Desired) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for k := range s.decrypted {
		if e := d.Secrets[k.function][k.name]; e == nil || e.Version != k.version {
			delete(s.decrypted, k)
		}
	}
}
