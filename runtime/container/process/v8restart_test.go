package process

import (
	"context"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestRestartClosesASocketBetweenFrames(t *testing.T) {
	for _, frame := range []string{
		"\x81\x05hello",
		"\x82\x7e\x01\x00" + strings.Repeat("a", 1<<8),
		"\x82\x7f\x00\x00\x00\x00\x00\x01\x00\x00" + strings.Repeat("a", 1<<16),
	} {
		ctx, retire := context.WithCancel(t.Context())
		server, conn := net.Pipe()
		socket := newRestartingSocket(ctx, conn)
		go func() { _, _ = io.WriteString(server, frame) }()

		got := make([]byte, len(frame+restartFrame))
		_, _ = io.ReadFull(socket, got[:3])
		retire()
		if _, err := io.ReadFull(socket, got[3:]); err != nil || string(got) != frame+restartFrame {
			t.Errorf("a frame of %d bytes: got %.20q, %v", len(frame), got, err)
		}

		_, _ = io.WriteString(server, frame)
		server.Close()
		if rest, _ := io.ReadAll(socket); len(rest) > 0 {
			t.Errorf("%d bytes follow the close frame", len(rest))
		}
	}
}

func TestReplacementsOfHangingProcessesBackOff(t *testing.T) {
	var r replacements
	var allowed []int
	start := time.Now()
	for second := range 300 {
		if r.allow(start.Add(time.Duration(second) * time.Second)) {
			allowed = append(allowed, second)
		}
	}
	if want := []int{0, 30, 90, 210}; !slices.Equal(allowed, want) {
		t.Errorf("replaced after %v seconds, want %v", allowed, want)
	}

	nextDay := start.Add(24 * time.Hour)
	if !r.allow(nextDay) || !r.allow(nextDay.Add(minReplaceBackoff)) {
		t.Error("a quiet day has not reset the backoff")
	}
}
