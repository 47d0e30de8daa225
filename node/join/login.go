package join

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"

	"github.com/perigee-edge/perigee"
	"github.com/perigee-edge/perigee/internal/cluster/identity"
	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/cluster/record"
	"github.com/perigee-edge/perigee/internal/sys/backoff"
)

// LoggedIn holds the credentials that a user receives for a token.
type LoggedIn struct {
	Cluster perigee.ClusterID
	Genesis []byte // the signed genesis record
	Key     ed25519.PrivateKey
	ID      perigee.KeyID
	Role    record.TokenKind
	Addrs   []string
}

// Login redeems a deploy or operator token for a new key.
func Login(ctx context.Context, token identity.Token) (*LoggedIn, error) {
	if token.Kind == record.TokenNode {
		return nil, errors.New("login: this token is for a node: use it with `perigee node run --join`; `perigee " +
			"token create --role deploy` creates one for a user")
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	key, err := identity.NewKey()
	if err != nil {
		return nil, fmt.Errorf("login: %w", err)
	}
	in, err := loginWith(ctx, token, key)
	for shouldRetry(err) && ctx.Err() == nil {
		backoff.Sleep(ctx, serverBusyRetryDelay)
		in, err = loginWith(ctx, token, key)
	}
	if err != nil {
		return nil, fmt.Errorf("login: %w", err)
	}
	return in, nil
}

// loginWith makes one attempt to register key with the cluster. It is safe to retry with the same key and token.
func loginWith(ctx context.Context, token identity.Token, key ed25519.PrivateKey) (*LoggedIn, error) {
	s, err := openJoinSession(ctx, token, peerlink.Dial)
	if err != nil {
		return nil, err
	}
	defer s.close()
	reply, err := s.login(ctx, key)
	if err != nil {
		return nil, err
	}
	return &LoggedIn{
		Cluster: s.genesis.Cluster,
		Genesis: s.epoch.Raw,
		Key:     key,
		ID:      reply.Key,
		Role:    token.Kind,
		Addrs:   reply.Addrs,
	}, nil
}

// login registers key with the cluster. It retries if the response is lost.
func (s *joinSession) login(ctx context.Context, key ed25519.PrivateKey) (reply loginReply, err error) {
	pub := key.Public().(ed25519.PublicKey)
	req := loginRequest{
		Token:           s.tokenID(),
		PublicKey:       pub,
		RedeemSignature: ed25519.Sign(s.token.Key(), record.RedeemMessage(s.genesis.Cluster, pub, "")),
	}

	for try := 1; ; try++ {
		err = s.postSigned(ctx, "/login", s.token.Key(), key, req, &reply)
		var serverErr *serverError
		answered := err == nil || errors.As(err, &serverErr)
		if answered || try == maxJoinAttempts || ctx.Err() != nil {
			return reply, err
		}
		if again := s.reconnect(ctx); again != nil {
			return reply, fmt.Errorf("%w (reconnect failed: %w)", err, again)
		}
	}
}
