package join

import (
	"context"
	"crypto/tls"
	"testing"

	"github.com/perigee-edge/perigee/internal/cluster/peerlink"
	"github.com/perigee-edge/perigee/internal/test/member"
)

// A dial races UDP against TCP. The handshake that loses must not vouch for the connection that wins.
func TestJoinChecksCertificateOfTheConnectionThatItUses(t *testing.T) {
	t.Parallel()
	genuine, impostor := first(t), first(t)
	impostor.m.GenesisRecord = genuine.m.GenesisRecord
	genuine.Start()
	impostor.Start()

	dialBoth := func(winner, loser *joined) dialFunc {
		return func(ctx context.Context, _ string, conf *tls.Config) (*peerlink.Client, error) {
			won, err := peerlink.Dial(ctx, winner.Addr.String(), conf)
			if err != nil {
				return nil, err
			}
			lost, err := peerlink.Dial(ctx, loser.Addr.String(), conf)
			if err != nil {
				won.Close()
				return nil, err
			}
			return won, lost.Close()
		}
	}
	token := genuine.token(node("wdc"))

	session, err := openJoinSession(t.Context(), token, dialBoth(genuine, impostor))
	if err != nil {
		t.Errorf("the connection to the genuine node was refused: %v", err)
	} else {
		session.close()
	}
	session, err = openJoinSession(t.Context(), token, dialBoth(impostor, genuine))
	if err == nil {
		session.close()
	}
	member.WantErr(t, "the connection to the impostor", err, "may be intercepted")
}
