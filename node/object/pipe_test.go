package object

import (
	"bufio"
	"bytes"
	"reflect"
	"testing"

	"github.com/perigee-edge/perigee/internal/host/mailbox"
	"github.com/perigee-edge/perigee/internal/host/socket"
)

func FuzzFramesSurviveEncoding(f *testing.F) {
	f.Add(appendFrame(nil, frame{mailbox.Frame{Kind: mailbox.FrameCall, Text: true, Data: []byte("call")}, 300, &callHead{"Room", [32]byte{1}, "hall", "id", "fra"}}))
	f.Add(appendFrame(nil, frame{Frame: mailbox.CloseFrame(socket.CloseRestart, "reason"), channel: 1}))
	f.Fuzz(func(t *testing.T, data []byte) {
		first, err := readFrame(bufio.NewReader(bytes.NewReader(data)))
		if err != nil {
			return
		}
		if second, err := readFrame(bufio.NewReader(bytes.NewReader(appendFrame(nil, first)))); err != nil || !reflect.DeepEqual(first, second) {
			t.Errorf("%+v became %+v, %v", first, second, err)
		}
	})
}
