package conn

import (
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestClosingConnectionWaitsLimitedTimeForClientToStopSending(t *testing.T) {
	for pause, want := range map[time.Duration]time.Duration{time.Second: LingerTime, time.Hour: LingerPause} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			go func() {
				for {
					if _, err := far.Write([]byte("x")); err != nil {
						return
					}
					select {
					case <-time.After(pause):
					case <-t.Context().Done():
						return
					}
				}
			}()
			began := time.Now()
			lingeringClose(t.Context(), near)
			near.Close()
			equal(t, fmt.Sprintf("a byte each %v", pause), time.Since(began), want)
		})
	}
}
