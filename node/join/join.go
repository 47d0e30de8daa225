// Package join is how a machine becomes a member of a cluster and stays one: the data directory that says who it is, the
// first node of a cluster, the join protocol on both sides, the renewal of certificates, and what a node that was removed
// hears of it. It does not run the node, and it keeps no state of the cluster: gossip does. The join protocol is in
// wire.go, the files are in dir.go.
package join

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/atomicfile"
	"github.com/perigee-edge/perigee/internal/digest"
	"github.com/perigee-edge/perigee/internal/identity"
	"github.com/perigee-edge/perigee/internal/peerlink"
	"github.com/perigee-edge/perigee/internal/record"
	"github.com/perigee-edge/perigee/node/control"
)

const (
	joinTimeout = time.Minute
	joinTries   = 4
	crowdWait   = time.Second // at most 1.5 times this between tries while the seed is busy
)

// JoinConfig says how a machine becomes a member.
type JoinConfig struct {
	Dir       Dir
	Token     identity.Token
	ID        perigee.NodeID // "" = the cluster chooses
	Socket    net.PacketConn // the mesh socket: the cluster dials back to it
	TCP       net.Listener   // the listener of ListenMeshTCP, where UDP does not get through; nil = UDP only
	Advertise string         // "IP:PORT", ":PORT" or "" = as the cluster sees it
}

// Join redeems a node token and writes the data directory. It starts nothing. The node's key is in
// the directory before the token is used, so that a join that was interrupted can be repeated with
// the same token.
func Join(ctx context.Context, cfg JoinConfig) (perigee.NodeClaims, error) {
	var none perigee.NodeClaims
	if cfg.Token.Kind != record.TokenNode {
		return none, fmt.Errorf("join: this is a %s token, for users: use it with `perigee login`; `perigee token "+
			"create --region …` creates one for a node", cfg.Token.Kind)
	}
	key, unlock, err := cfg.Dir.reserve()
	if err != nil {
		return none, fmt.Errorf("join: %w", err)
	}
	defer unlock()
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var m *Membership
	var reply joinReply
	for { // many machines may join at once: who comes when the seed is busy, or restarts, waits a moment
		m, reply, err = cfg.once(ctx, key)
		if !errors.Is(err, peerlink.ErrBusy) && !errors.Is(err, errSlow) && !askAgain(err) {
			break
		}
		if control.Pause(ctx, crowdWait/2+rand.N(crowdWait)); ctx.Err() != nil {
			break
		}
	}
	if err != nil {
		return none, fmt.Errorf("join: %w", err)
	}
	if err := cfg.Dir.saveSeeds(cfg.Socket, reply); err != nil {
		return none, fmt.Errorf("join: %w", err)
	}
	if err := cfg.Dir.Fill(m); err != nil {
		return none, fmt.Errorf("join: %w", err)
	}
	return m.Identity.Claims(), nil
}

// errSlow is returned when packets come through, but answers come too late.
var errSlow = errors.New("the node is reachable but responds too slowly: this machine or the cluster's node is overloaded")

// once tries to join: with the same key and token it may be tried again.
func (cfg JoinConfig) once(ctx context.Context, key ed25519.PrivateKey) (*Membership, joinReply, error) {
	s, err := openJoin(ctx, cfg.Token, func(ctx context.Context, addr string, conf *tls.Config) (*peerlink.Client, error) {
		return peerlink.DialOn(ctx, cfg.Socket, cfg.TCP, addr, conf)
	})
	if err != nil {
		return nil, joinReply{}, err
	}
	defer s.close()
	m, reply, err := s.join(ctx, cfg, key)
	var said *answerError
	if errors.As(err, &said) && said.Deaf && s.client.Probed() {
		err = fmt.Errorf("%w: %w", errSlow, err)
	}
	return m, reply, err
}

// join asks for a name and becomes the node with that name. A name that another machine takes
// meanwhile is replaced, unless it was asked for; an answer that gets lost is asked for again.
func (s *joinSession) join(ctx context.Context, cfg JoinConfig, key ed25519.PrivateKey) (*Membership, joinReply, error) {
	pub := key.Public().(ed25519.PublicKey)
	if cfg.Advertise == "" && s.client.OverTCP() {
		local, err := localAddr(cfg.Socket)
		if err != nil {
			return nil, joinReply{}, err
		}
		cfg.Advertise = fmt.Sprintf(":%d", local.Port())
	}
	for try := 1; ; try++ {
		var name nameReply
		var reply joinReply
		err := s.post(ctx, "/name", nameRequest{Token: s.tokenID(), Want: cfg.ID, Public: pub}, &name)
		if err == nil {
			err = s.postSigned(ctx, "/join", cfg.Token.Key(), key, joinRequest{
				Token: s.tokenID(), ID: name.ID, Public: pub, Advertise: cfg.Advertise,
				Redeem: ed25519.Sign(cfg.Token.Key(), record.RedeemMessage(s.genesis.Cluster, pub, name.ID)),
			}, &reply)
		}
		if err == nil {
			m, err := s.membership(key, reply)
			return m, reply, err
		}
		var said *answerError
		if try == joinTries || ctx.Err() != nil || errors.As(err, &said) && (!said.Taken || cfg.ID != "") {
			return nil, reply, err
		}
		if said == nil { // the connection is gone
			if again := s.reconnect(ctx); again != nil {
				return nil, reply, fmt.Errorf("%w (reconnect failed: %w)", err, again)
			}
		}
	}
}

// membership checks what came back.
func (s *joinSession) membership(key ed25519.PrivateKey, reply joinReply) (*Membership, error) {
	me, err := identity.NewNode(s.genesis.Cluster, s.root, key, reply.Chain)
	if err != nil {
		return nil, fmt.Errorf("invalid certificate in the join response: %w", err)
	}
	m := &Membership{Identity: me, GossipKey: reply.GossipKey}
	m.begun(s.epoch)
	if len(reply.GossipKey) != gossipKeySize {
		return nil, fmt.Errorf("the gossip key in the join response has %d bytes, want %d", len(reply.GossipKey), gossipKeySize)
	}
	if len(reply.Signer) == 0 {
		return m, nil
	}
	if m.Signer, err = identity.ParseAuthority(reply.Signer); err != nil {
		return nil, fmt.Errorf("invalid CA in the join response: %w", err)
	}
	if m.Web, err = identity.ParseAuthority(reply.Web); err != nil {
		return nil, fmt.Errorf("invalid web CA in the join response: %w", err)
	}
	return m, nil
}

// saveSeeds keeps what the join told, for the first start.
func (d Dir) saveSeeds(socket net.PacketConn, reply joinReply) error {
	advertised, err := netip.ParseAddrPort(reply.Advertise)
	if err != nil {
		return fmt.Errorf("invalid address in the join response: %w", err)
	}
	local, err := localAddr(socket)
	if err != nil {
		return err
	}
	b, err := record.Marshal(SeedFile{Advertise: reply.Advertise, Local: local.Port(), Own: IsOwn(advertised.Addr()), Seeds: reply.Seeds})
	if err != nil {
		return err
	}
	return atomicfile.WriteSync(d.Path(fileSeeds), digest.WithLine(b))
}

// reserve makes the directory this process's own and returns the key of the node that it is to hold:
// that of a join which was interrupted, if there is one.
func (d Dir) reserve() (key ed25519.PrivateKey, unlock func(), err error) {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return nil, nil, err
	}
	if unlock, err = d.Lock(); err != nil {
		return nil, nil, err
	}
	if key, err = d.joinKey(); err != nil {
		unlock()
		return nil, nil, err
	}
	return key, unlock, nil
}

func (d Dir) joinKey() (ed25519.PrivateKey, error) {
	if d.Member() {
		return nil, d.errMember()
	}
	key, err := identity.LoadKey(d.Path(fileKey))
	if !errors.Is(err, os.ErrNotExist) {
		return key, err
	}
	if key, err = identity.NewKey(); err != nil {
		return nil, err
	}
	return key, identity.SaveKey(d.Path(fileKey), key)
}
