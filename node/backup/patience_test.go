package backup

import (
	"context"
	"crypto/ed25519"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/perigee-edge/perigee/node/backup/backuptest"
	"github.com/perigee-edge/perigee/storage/blob"
)

// interruptedBucket is down until a time.
type interruptedBucket struct {
	Bucket
	until time.Time
}

func (b *interruptedBucket) Create(ctx context.Context, key string, data []byte) error {
	if time.Now().Before(b.until) {
		return blob.ErrOutage
	}
	return b.Bucket.Create(ctx, key, data)
}

func (b *interruptedBucket) Get(ctx context.Context, key string, limit int) ([]byte, error) {
	if time.Now().Before(b.until) {
		return nil, blob.ErrOutage
	}
	return b.Bucket.Get(ctx, key, limit)
}

func TestTransferThatHasBegunOutlastsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		keys, b := backuptest.NewCluster(t), &interruptedBucket{Bucket: backuptest.NewBucket()}
		site, errSite := NewSite(b, keys.Genesis)
		sealer, errSealer := NewSealer(keys.Node("fra-1"), []ed25519.PublicKey{keys.Operator.Public().(ed25519.PublicKey)}, time.Now())
		if err := errors.Join(errSite, errSealer); err != nil {
			t.Fatal(err)
		}
		write := func(p *Patience) error {
			return site.putPart(p.Writing(t.Context()), sealer, &header{Key: "part"}, nil)
		}
		read := func(p *Patience) error { _, err := p.Reading(b).Get(t.Context(), "part", 1); return err }
		for _, request := range []func(*Patience) error{write, read} {
			p := &Patience{Limit: DefaultPatience, Notify: func(error) {}}
			for _, c := range []struct {
				outage time.Duration
				want   error
			}{{time.Second, blob.ErrOutage}, {0, nil}, {6 * time.Minute, nil}, {9 * time.Minute, nil}, {time.Hour, blob.ErrOutage}} {
				b.until = time.Now().Add(c.outage)
				if err := request(p); !errors.Is(err, c.want) {
					t.Errorf("outage of %v: got %v, want %v", c.outage, err, c.want)
				}
			}
		}
	})
}
