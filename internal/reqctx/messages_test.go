package reqctx

import (
	"bytes"
	"testing"
)

func FuzzCutTextReversesTextMessage(f *testing.F) {
	f.Add([]byte(".add\n1[1,2]"), []byte("\x01"), false)
	f.Add(bytes.Repeat([]byte("é"), 200), []byte{}, true)
	f.Add([]byte{}, []byte("\x01\xff\xff\xff\xff"), true)
	f.Fuzz(func(t *testing.T, text, rest []byte, last bool) {
		message := TextMessage(text, last)
		gotText, gotRest, gotLast, ok := CutText(append(message, rest...))
		if !ok || !bytes.Equal(gotText, text) || !bytes.Equal(gotRest, rest) || gotLast != last {
			t.Errorf("got %q, %q, %t, %t", gotText, gotRest, gotLast, ok)
		}

		if _, _, _, ok := CutText(message[:len(message)-1]); ok {
			t.Error("an incomplete message was accepted")
		}
		message[0] &^= flagText
		if _, _, _, ok := CutText(message); ok {
			t.Error("a binary message was accepted")
		}
		CutText(rest) // must not panic
	})
}
