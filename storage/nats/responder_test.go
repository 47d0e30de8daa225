package nats

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/nats-io/nats.go"
)

func TestNATSRequestIsRepeatedOnlyIfItReachedNobody(t *testing.T) {
	for name, c := range map[string]struct {
		failure         error
		failures, sends int
		want            error
	}{
		"late subscription": {nats.ErrNoResponders, 3, 4, nil},
		"deleted bucket":    {nats.ErrNoResponders, 100, 11, nats.ErrNoResponders},
		"unknown outcome":   {nats.ErrTimeout, 1, 1, nats.ErrTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			sends := 0
			_, err := awaitResponder(func() (*nats.Msg, error) {
				if sends++; sends <= c.failures {
					return nil, c.failure
				}
				return &nats.Msg{}, nil
			})
			if !errors.Is(err, c.want) || sends != c.sends {
				t.Errorf("%s: %v after %d sends, want %v after %d", name, err, sends, c.want, c.sends)
			}
		})
	}
}
