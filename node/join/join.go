// Package join manages cluster membership: the node's identity files, cluster creation, both sides of the join
// protocol, certificate renewal, and detecting that a node was removed. It neither runs the node nor stores cluster
// metadata. The protocol is described in wire.go and the data directory in dir.go.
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
	"github.com/perigee-edge/perigee/internal/cluster/digest"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
	"github.com/perigee-edge/perigee/internal/sys/osfile"
)

const (
	joinTimeout          = time.Minute
	maxJoinAttempts      = 4
	serverBusyRetryDelay = time.Second // delay before retrying while the cluster is busy; jitter adds up to 50%
)

// JoinConfig configures Join.
type JoinConfig struct {
	Dir       Dir
	Token     identity.Token
	ID        perigee.NodeID // "" = the cluster chooses
	Socket    net.PacketConn // the mesh socket: the cluster dials back to it
	TCP       net.Listener   // fallback listener from ListenMeshTCP; nil = UDP only
	Advertise string         // "IP:PORT" or ":PORT"; "" = the address that the cluster observes

	Inherited *InheritedSettings // receives the cluster's settings; optional
}

// Join redeems a node token and writes the data directory. It does not start the node. The node's key is saved before
// the token is used, so an interrupted join can be retried with the same token.
func Join(ctx context.Context, cfg JoinConfig) (perigee.NodeClaims, error) {
	var none perigee.NodeClaims
	if cfg.Token.Kind != record.TokenNode {
		return none, fmt.Errorf("join: this is a %s token, for users: use it with `perigee login`; `perigee token "+
			"create --region …` creates one for a node", cfg.Token.Kind)
	}
	key, unlock, err := cfg.Dir.lockForJoin()
	if err != nil {
		return none, fmt.Errorf("join: %w", err)
	}
	defer unlock()
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	var m *Membership
	var reply joinReply
	for { // retry while the seed is restarting or busy with other joins
		m, reply, err = cfg.attemptJoin(ctx, key)
		if !errors.Is(err, peerlink.ErrBusy) && !errors.Is(err, errNodeTooSlow) && !shouldRetry(err) {
			break
		}
		backoff.Sleep(ctx, serverBusyRetryDelay/2+rand.N(serverBusyRetryDelay))
		if ctx.Err() != nil {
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
	if cfg.Inherited != nil {
		*cfg.Inherited = reply.Settings
	}
	return m.Identity.Claims(), nil
}

// errNodeTooSlow is returned when a node is reachable but its responses time out.
var errNodeTooSlow = errors.New("the node is reachable but responds too slowly: this machine or the cluster's node is overloaded")

// attemptJoin makes one attempt to join. It is safe to retry with the same key and token.
func (cfg JoinConfig) attemptJoin(ctx context.Context, key ed25519.PrivateKey) (*Membership, joinReply, error) {
	s, err := openJoinSession(ctx, cfg.Token, func(ctx context.Context, addr string, conf *tls.Config) (*peerlink.Client, error) {
		return peerlink.DialFromSocket(ctx, cfg.Socket, cfg.TCP, addr, conf)
	})
	if err != nil {
		return nil, joinReply{}, err
	}
	defer s.close()
	m, reply, err := s.join(ctx, cfg, key)
	var serverErr *serverError
	if errors.As(err, &serverErr) && serverErr.JoinerUnreachable && s.client.ReceivedProbe() {
		err = fmt.Errorf("%w: %w", errNodeTooSlow, err)
	}
	return m, reply, err
}

// join requests a node ID and joins with it. If another machine takes an automatically assigned ID first, it requests a
// new one. It retries if a response is lost.
func (s *joinSession) join(ctx context.Context, cfg JoinConfig, key ed25519.PrivateKey) (*Membership, joinReply, error) {
	pub := key.Public().(ed25519.PublicKey)

	// If the operator has named an address that does not respond, that is a mistake, which a relay would hide.
	s.acceptsRelay = cfg.Advertise == ""

	// Over TCP, the signer cannot observe the port of this node's UDP socket.
	if cfg.Advertise == "" && s.client.OverTCP() {
		local, err := localAddr(cfg.Socket)
		if err != nil {
			return nil, joinReply{}, err
		}
		cfg.Advertise = fmt.Sprintf(":%d", local.Port())
	}

	for try := 1; ; try++ {
		var name nodeIDReply
		var reply joinReply
		err := s.post(ctx, "/name", nodeIDRequest{Token: s.tokenID(), RequestedID: cfg.ID, PublicKey: pub}, &name)
		if err == nil {
			// postSigned proves possession of both keys for this connection only. It reconnects if the token names another
			// signer. RedeemSignature binds the token to this node's key and ID, which is why the ID is requested first.
			err = s.postSigned(ctx, "/join", cfg.Token.Key(), key, joinRequest{
				Token:           s.tokenID(),
				ID:              name.ID,
				PublicKey:       pub,
				Advertise:       cfg.Advertise,
				RedeemSignature: ed25519.Sign(cfg.Token.Key(), record.RedeemMessage(s.genesis.Cluster, pub, name.ID)),
			}, &reply)
		}
		if err == nil {
			m, err := s.parseJoinReply(key, reply)
			return m, reply, err
		}

		if try == maxJoinAttempts || ctx.Err() != nil {
			return nil, reply, err
		}
		serverErr, refused := errors.AsType[*serverError](err)
		canTryAnotherID := refused && serverErr.IDTaken && cfg.ID == ""
		if refused && !canTryAnotherID {
			return nil, reply, err
		}
		if serverErr == nil { // the connection is gone
			if again := s.reconnect(ctx); again != nil {
				return nil, reply, fmt.Errorf("%w (reconnect failed: %w)", err, again)
			}
		}
	}
}

// parseJoinReply validates a join response and returns the new identity.
func (s *joinSession) parseJoinReply(key ed25519.PrivateKey, reply joinReply) (*Membership, error) {
	me, err := identity.NewNode(s.genesis.Cluster, s.rootCert, key, reply.Chain)
	if err != nil {
		return nil, fmt.Errorf("invalid certificate in the join response: %w", err)
	}
	m := &Membership{Identity: me, GossipKey: reply.GossipKey}
	m.setEpoch(s.epoch)
	if len(reply.GossipKey) != gossipKeyBytes {
		return nil, fmt.Errorf("the gossip key in the join response has %d bytes, want %d", len(reply.GossipKey), gossipKeyBytes)
	}
	if len(reply.IntermediateCA) == 0 {
		return m, nil
	}
	if m.Signer, err = identity.ParseAuthority(reply.IntermediateCA); err != nil {
		return nil, fmt.Errorf("invalid CA in the join response: %w", err)
	}
	if m.Web, err = identity.ParseAuthority(reply.WebCA); err != nil {
		return nil, fmt.Errorf("invalid web CA in the join response: %w", err)
	}
	return m, nil
}

// saveSeeds stores the addresses from the join response for the first start.
func (d Dir) saveSeeds(socket net.PacketConn, reply joinReply) error {
	advertised, err := netip.ParseAddrPort(reply.Advertise)
	if err != nil {
		return fmt.Errorf("invalid address in the join response: %w", err)
	}
	local, err := localAddr(socket)
	if err != nil {
		return err
	}

	own := IsOwn(advertised.Addr())
	b, err := record.Marshal(SeedFile{
		Advertise: reply.Advertise,
		Local:     local.Port(),
		Own:       own,
		Seeds:     reply.Seeds,
		BehindNAT: reply.Unreachable && !own,
	})
	if err != nil {
		return err
	}
	return osfile.WriteSync(d.Path(seedsFile), digest.AppendChecksumLine(b))
}

// lockForJoin creates and locks the directory and returns the node's key, reusing the key of an interrupted join.
func (d Dir) lockForJoin() (key ed25519.PrivateKey, unlock func(), err error) {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return nil, nil, err
	}
	if unlock, err = d.Lock(); err != nil {
		return nil, nil, err
	}
	if key, err = d.loadOrCreateNodeKey(); err != nil {
		unlock()
		return nil, nil, err
	}
	return key, unlock, nil
}

func (d Dir) loadOrCreateNodeKey() (ed25519.PrivateKey, error) {
	if d.Member() {
		return nil, d.alreadyMemberError()
	}
	key, err := identity.LoadKey(d.Path(nodeKeyFile))
	if !errors.Is(err, os.ErrNotExist) {
		return key, err
	}
	if key, err = identity.NewKey(); err != nil {
		return nil, err
	}
	return key, identity.SaveKey(d.Path(nodeKeyFile), key)
}
